// Functions that the steps of the browser test share.

export const HOSTILE = `<img src=x onerror="window.ran=1"></pre><script>window.ran=1</script>`;

export function sees(within, text) {
  return within
    .getByText(text, { exact: typeof text === "string" })
    .first()
    .waitFor();
}

export function button(page, name) {
  return page.getByRole("button", { name });
}

export function valueCard(page) {
  return page.getByRole("region", { name: "Value", exact: true });
}

export async function enter(page, token) {
  await page.locator("input[type=password]:focus").fill(token);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

/** Opens a key, and waits for its value. */
export async function open(page, address, bucket, key) {
  await page.goto(`${address}#keys?bucket=${bucket}&key64=${Buffer.from(key).toString("base64url")}`);
  await shows(page, bucket, key);
}

/** Waits until the page shows the value of a key. */
export async function shows(page, bucket, key) {
  const heading = page.getByRole("heading", { name: `${bucket}/${key}`, exact: true });
  await valueCard(page).filter({ has: heading }).locator(".value").waitFor();
}
