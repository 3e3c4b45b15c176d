// Takes the picture for the README: screenshot.mjs BROWSER DIRECTORY ADDRESS FILE

import { setTimeout } from "node:timers/promises";
import { stage } from "./stage.mjs";

const [browser, directory, address, path] = process.argv.slice(2);
const window = { viewport: { width: 1200, height: 900 } };

await stage({ browser, directory, address, window }, async ({ page, call }) => {
  const click = (name) => page.getByRole("button", { name }).click();
  // A light load that rises and falls, for the plots.
  const load = async (seconds) => {
    for (const end = Date.now() + 1000 * seconds; Date.now() < end;) {
      await call("PUT", "v1/kv/users/42", "Ada");
      for (let read = 0; read < 3; read++) await call("GET", "v1/kv/users/42");
      await setTimeout(30 + 15 * Math.sin(Date.now() / 5000));
    }
  };
  await page.goto(address);
  await load(47);
  await click("Cut off n3");
  await page.getByRole("button", { name: "Reconnect n3" }).waitFor();
  for (const name of ["n1", "n1", "n2", "n2", "n2", "n3", "n3"]) await click(`Add 1 at ${name}`);
  await page.mouse.click(0, 0);
  await load(7);
  await page.evaluate(() => scrollTo(0, 0));
  const height = (await page.getByRole("region", { name: "Nodes" }).boundingBox()).y;
  await page.screenshot({ path, fullPage: true, clip: { x: 0, y: 0, width: 1200, height } });
});
