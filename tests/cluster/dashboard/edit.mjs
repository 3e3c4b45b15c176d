// The steps of the browser test that find and change keys. The page is at n1, and each change is
// looked for at n2.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { button, enter, HOSTILE, open, sees, shows, valueCard } from "./page.mjs";

const BIG = "12345678901234567890123";

export const edits = [
  editsRegisters,
  editsStrongKeys,
  editsNumbers,
  editsCollections,
  updatesDocuments,
  findsAndPages,
  fitsAPhone,
  obeysTheToken,
];

/** Waits until n2 has a value, or 404. `expected` may also be a function of the answer's headers. */
async function arrives({ nodes, tokens }, key, expected) {
  const headers = { authorization: `Bearer ${tokens.admin}` };
  for (const end = Date.now() + 60_000; ; await setTimeout(20)) {
    const answer = await fetch(`${nodes[1].http}/v1/kv/${key}`, { headers });
    const text = Buffer.from(await answer.arrayBuffer()).toString("latin1");
    const found = answer.ok ? text : answer.status;
    if (expected instanceof RegExp ? expected.test(text) : found === expected) return answer.headers;
    if (typeof expected === "function" && answer.ok && expected(answer.headers)) return answer.headers;
    assert(Date.now() < end, `${key} is ${found} at n2, not ${expected}`);
  }
}

async function fill(page, inputs) {
  for (const [name, text] of Object.entries(inputs)) {
    const input = page.locator(`[name="${name}"]`);
    await (["Type", "Format", "End", "State"].includes(name) ? input.selectOption(text) : input.fill(text));
  }
}

function press(page, name) {
  return valueCard(page).getByRole("button", { name, exact: true }).click();
}

/** Fills in a form of the open key, presses a button, and waits for the end of the write. */
async function save(page, name, inputs = {}) {
  await fill(page, inputs);
  await press(page, name);
  await sees(page, "Saved");
}

async function edit(page, name, inputs) {
  await press(page, name);
  await save(page, "Save", inputs);
}

/** Presses a button that must ask first. */
async function answer(page, name, isAccepted) {
  const reply = (dialog) => (isAccepted ? dialog.accept() : dialog.dismiss());
  await Promise.all([page.waitForEvent("dialog").then(reply), press(page, name)]);
  if (isAccepted) await sees(page, "Saved");
}

async function submitKey({ page, address }, bucket, key, type, inputs) {
  await page.goto(`${address}#keys`);
  await page.locator(".buckets").getByRole("link", { name: "New key" }).click();
  await fill(page, { Bucket: bucket, Key: key, Type: type, ...inputs });
  await button(page, "Create").click();
}

async function create(scene, key, type, inputs, bucket = "e") {
  await submitKey(scene, bucket, key, type, inputs);
  await shows(scene.page, bucket, key);
}

async function editsRegisters(scene) {
  const { page, address, call } = scene;
  const left = (headers) => Number(headers.get("meridian-expires-in"));
  await create(scene, "name", "register", { Value: "Ada", "Time to live": "2h" });
  await edit(page, "Edit", { Value: HOSTILE });
  assert(left(await arrives(scene, "e/name", HOSTILE)) > 3600e3, "an edit keeps the time to live");
  await edit(page, "Change TTL", { "Time to live": "5d" });
  await arrives(scene, "e/name", (headers) => left(headers) > 4 * 86_400e3);
  await save(page, "Remove TTL");
  await arrives(scene, "e/name", (headers) => left(headers) === 0);
  await answer(page, "Delete the key", false);
  await submitKey(scene, "e", "name", "register", { Value: "Bob" });
  await sees(page, "This key exists already.");
  await open(page, address, "e", "name");
  await answer(page, "Delete the key", true);
  await sees(page, "This key does not exist.");
  await arrives(scene, "e/name", 404);

  await create(scene, "draft", "multi", { Value: "one" });
  await press(page, "Edit");
  await call("PUT", "v1/kv/e/draft?overwrite=true", "two");
  await save(page, "Save", { Value: "three" });
  await arrives(scene, "e/draft", /^\["(three","two|two","three)"\]$/);

  // A text area would damage the first two.
  for (const [key, type, stored, from, to, expected] of [
    ["binary", "image/png", "\xff\x00\xfe", "fe", "01", "\xff\x00\x01"],
    ["lines", "text/csv", "a\r\nb", "62", "63", "a\r\nc"],
    ["number", "application/json", `{"n":${BIG},"1":1.50}`, "1.50", "2.50", `{"n":${BIG},"1":2.50}`],
  ]) {
    await call("PUT", `v1/kv/e/${key}`, Buffer.from(stored, "latin1"), { "content-type": type });
    await open(page, address, "e", key);
    await press(page, "Edit");
    const area = page.locator("textarea");
    await area.fill((await area.inputValue()).replace(from, to));
    await save(page, "Save");
    assert.equal((await arrives(scene, `e/${key}`, expected)).get("content-type"), type);
  }
}

async function editsStrongKeys(scene) {
  const { page, call } = scene;
  await create(scene, "mode", "register", { Value: "fast" }, "strong.e");
  await press(page, "Edit");
  await call("PUT", "v1/kv/strong.e/mode?timeout=20s", "slow");
  await press(page, "Save");
  await sees(page.getByRole("alert"), /Condition failed/);
  await press(page, "Cancel");
  await edit(page, "Edit", { Value: "safe" });
  await arrives(scene, "strong.e/mode", "safe");
  await answer(page, "Delete the key", true);
  await arrives(scene, "strong.e/mode", 404);
}

async function editsNumbers(scene) {
  const { page } = scene;
  await create(scene, "visits", "counter", { Amount: "9007199254740993" });
  await save(page, "Add", { Amount: "2" });
  await sees(valueCard(page), "9007199254740995");
  await arrives(scene, "e/visits", "9007199254740995");
  await answer(page, "Reset", true);
  await arrives(scene, "e/visits", "0");
  await create(scene, "stock", "bounded", { Amount: "90" });
  await save(page, "Add", { Amount: "-1" });
  await arrives(scene, "e/stock", "89");
  await fill(page, { Amount: "-100" });
  await press(page, "Add");
  await page.getByRole("alert").waitFor();
  await create(scene, "on", "flag", { State: "false" });
  await arrives(scene, "e/on", "false");
  await save(page, "Enable");
  await arrives(scene, "e/on", "true");
  for (const [type, next] of Object.entries({ max: "7", min: "3" })) {
    await create(scene, type, type, { Number: "5" });
    await save(page, "Observe", { Number: next });
    await arrives(scene, `e/${type}`, next);
  }
  await create(scene, "visitors", "distinct", { Member: "ada" });
  await save(page, "Add", { Member: "bob" });
  await arrives(scene, "e/visitors", "2");
}

async function editsCollections(scene) {
  const { page, address, call } = scene;
  await create(scene, "tags", "set", { Member: HOSTILE });
  await save(page, "Add", { Member: "jazz" });
  await arrives(scene, "e/tags", JSON.stringify([HOSTILE, "jazz"]));
  await answer(page, `Remove the member ${HOSTILE}`, true);
  await arrives(scene, "e/tags", '["jazz"]');

  await create(scene, "top", "sorted", { Member: "ada", Score: "1" });
  await save(page, "Add", { Member: "bob", Score: "inf" });
  await edit(page, "Edit the member bob", { Score: "2.5" });
  await answer(page, "Remove the member ada", true);
  await arrives(scene, "e/top", '[{"member":"bob","score":2.5}]');

  await create(scene, "jobs", "list", { Value: HOSTILE });
  await save(page, "Push", { Value: "ff 00", Format: "hex" });
  await save(page, "Push", { Value: BIG, Format: "json", End: "front" });
  await edit(page, "Edit the item 0", {});
  await edit(page, "Edit the item 2", { "Value in hexadecimal": "ff 01" });
  await answer(page, "Remove the item 1", true);
  await arrives(scene, "e/jobs", `[${BIG},{"base64":"/wE="}]`);

  await create(scene, "log", "stream", { Fields: '{"level": "warn"}' });
  await save(page, "Append", { Fields: JSON.stringify({ text: HOSTILE }) });
  await sees(valueCard(page), `text=${HOSTILE}`);
  await arrives(scene, "e/log", /"level":"warn".*"text":"<img/);

  await create(scene, "user", "map", { Field: HOSTILE, Value: "x" }, "redis-1");
  await save(page, "Set field", { Field: "a/b~", Value: "Rome" });
  await answer(page, `Remove the field ${HOSTILE}`, true);
  await press(page, "Open the field a/b~");
  await edit(page, "Edit", { Value: "Oslo" });
  await arrives(scene, "redis-1/user", '{"a/b~":"Oslo"}');

  await call("POST", "v1/kv/e/nested", '{"op":"increment","path":["stats","visits"]}');
  await open(page, address, "e", "nested");
  await press(page, "Open the field stats");
  await press(page, "Open the field visits");
  await save(page, "Add", { Amount: "4" });
  await arrives(scene, "e/nested", '{"stats":{"visits":5}}');
  assert.equal(await page.evaluate(() => window.ran), undefined);
}

async function updatesDocuments(scene) {
  const { page, call } = scene;
  await create(scene, "profile", "json", { Document: `{"id": ${BIG}, "home": {"city": "Rome"}, "n": 1}` });
  const indented = `{\n  "home": {\n    "city": "Rome"\n  },\n  "id": ${BIG},\n  "n": 1\n}`;
  assert.equal(await valueCard(page).locator("pre").textContent(), indented);
  const rows = page.getByRole("region", { name: "Replica at n1" }).locator("pre");
  assert.doesNotMatch(await rows.textContent(), /\{\}/);
  await press(page, "Edit");
  await call("PATCH", "v1/kv/e/profile", '{"n":2}');
  await sees(rows, /n: 2/);
  await fill(page, { Document: "{" });
  await press(page, "Save");
  await sees(page, /This is not JSON/);
  await save(page, "Save", { Document: indented.replace("Rome", "Oslo") });
  await arrives(scene, "e/profile", `{"home":{"city":"Oslo"},"id":${BIG},"n":2}`);
  // A concurrent change of the same field is refused, and the typed text stays.
  await press(page, "Edit");
  await call("PATCH", "v1/kv/e/profile", '{"home":{"city":"Bern"}}');
  await fill(page, { Document: "{}" });
  await press(page, "Save");
  await sees(page.getByRole("alert"), /the document has changed/);
  assert.equal(await page.locator("textarea").inputValue(), "{}");
}

async function findsAndPages({ page, address, call }) {
  const numbers = (length) => Array.from({ length }, (_, at) => `${1000 + at}`);
  const puts = numbers(1000).map((at) => ({ bucket: "f", key: `user:${at}:name`, put: 1 }));
  await call("POST", "v1/batch", JSON.stringify({ ops: puts }));
  await call("POST", "v1/kv/f/user:9:tags", JSON.stringify({ op: "add", members: numbers(120) }));
  await page.goto(`${address}#keys?bucket=f`);
  const listing = page.getByRole("region", { name: "Keys in f" }).getByRole("list");
  for (const [pattern, type, found] of [
    ["user:19?7*e", "All types", /^(user:19\d7:nameregister · 1 B){10}$/],
    ["*:tags", "All types", /^user:9:tagsset$/],
    ["user:*", "register", /^user:1000:name/],
    ["user:*", "set", /^user:9:tagsset$/],
  ]) {
    await page.getByLabel("Pattern").fill(pattern);
    await page.getByLabel("Type of the keys").selectOption(type);
    await button(page, "Find").click();
    await listing.filter({ hasText: found }).waitFor();
  }
  await listing.getByRole("link").click();
  for (const [name, member] of [
    ["Next", "1050"],
    ["Next", "1119"],
    ["Previous", "1099"],
  ]) {
    await press(page, name);
    await sees(valueCard(page), member);
  }
}

async function fitsAPhone(scene) {
  const { page, address, call } = scene;
  const usual = page.viewportSize();
  const fits = async () => assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  await call(
    "POST",
    "v1/kv/f/user:1099:z",
    JSON.stringify({ op: "score", member: "W".repeat(300), value: 1 }),
  );
  await page.setViewportSize({ width: 390, height: 700 });
  await page.goto(`${address}#keys?bucket=f&match=user:10*:*`);
  await page.getByRole("link", { name: "user:1099:z" }).click();
  await shows(page, "f", "user:1099:z");
  const { y } = await valueCard(page).boundingBox();
  assert(y >= 0 && y < 350, `the tapped key is at ${y}`);
  await save(page, "Add", { Member: "ada", Score: "2" });
  await arrives(scene, "f/user:1099:z", /"ada"/);
  await fits();
  await page.getByRole("link", { name: "Keys in f" }).click();
  await page.getByRole("link", { name: "New key" }).click();
  await button(page, "Create").waitFor();
  await fits();
  await page.getByRole("link", { name: "Overview" }).click();
  // The data, the memory and the free disk. Only Linux tells the memory.
  const sizes = process.platform === "linux" ? /^n3.*B[\d.,]+ [MG]B[\d.,]+ [MGT]B/ : /^n3.*B–[\d.,]+ [MGT]B/;
  await page.getByRole("table", { name: "Nodes" }).getByRole("row").filter({ hasText: sizes }).waitFor();
  await fits();
  await page.setViewportSize(usual);
}

async function obeysTheToken(scene) {
  const { page, address, tokens } = scene;
  const become = async (token) => {
    await Promise.all([page.waitForEvent("load"), button(page, "Forget token").click()]);
    await enter(page, token);
  };
  await open(page, address, "e", "tags");
  await become(tokens.reader);
  await fill(page, { Member: "opera" });
  await press(page, "Add");
  await sees(valueCard(page).getByRole("alert"), /write/);
  await arrives(scene, "e/tags", '["jazz"]');
  await become(tokens.admin);
}
