// Uses the dashboard in a browser: drive.mjs BROWSER DIRECTORY ADDRESS

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { connect } from "node:net";
import { edits } from "./edit.mjs";
import { button, enter, HOSTILE, open, sees, valueCard } from "./page.mjs";
import { stage } from "./stage.mjs";

const [browser, directory, address] = process.argv.slice(2);

await stage({ browser, directory, address }, async (scene) => {
  const { page, nodes, call } = scene;
  page.setDefaultTimeout(60_000);
  const errors = [];
  const origins = new Set(nodes.map((node) => node.http));
  // The browser itself logs each failed request. A step names those that it expects.
  let expected;
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on(
    "console",
    (line) => line.type() === "error" && !expected?.test(line.text()) && errors.push(line.text()),
  );
  page.on("request", (sent) => {
    if (!origins.has(new URL(sent.url()).origin) || sent.url().includes("mdn_"))
      errors.push(`requested ${sent.url()}`);
  });
  // On a busy machine the page would give requests up and repeat them, which the steps count.
  await page.addInitScript(() => {
    const timeout = AbortSignal.timeout.bind(AbortSignal);
    AbortSignal.timeout = (ms) => timeout(10 * ms);
  });
  const token = async (name, ...allow) => {
    const buckets = allow.includes("read") ? ["*"] : undefined;
    return JSON.parse(await call("POST", "v1/tokens", JSON.stringify({ name, allow, buckets }))).token;
  };
  const tokens = { reader: await token("reader", "read"), admin: await token("operator", "admin") };
  for (const [step, failures] of [
    [entersTokens, /status of 40[13]/],
    [divergesAndMerges],
    [browsesKeys],
    [plotsTheLoadAlone],
    [showsRedis],
    [showsPlacements],
    [runsNoStoredValue, /Trusted|sandboxed|Content Security Policy/],
    // A read of a key that one step has deleted may fail during the next step.
    ...edits.map((step) => [step, /status of (403|404|409|412)/]),
    [onlyReadsBehindAProxyWithHostileNames, /status of 403/],
    // The error depends on how far a request has got when its node is killed.
    [namesKilledNodes, /^Failed to load resource: net::ERR_/],
  ]) {
    expected = failures;
    await step({ ...scene, tokens, origins }).catch(async (error) => {
      console.error(`${step.name} has failed. The page shows:\n${await page.innerText("body")}`, errors);
      throw error;
    });
    assert.deepEqual(errors, [], step.name);
  }
});

function replica(page, name) {
  return page.getByRole("region", { name: `Replica at ${name}` });
}

/** Reaches an element with the tab key alone, and presses Enter. */
async function tabTo(page, element) {
  await element.waitFor();
  for (let presses = 0; !(await element.evaluate((it) => it === document.activeElement)); presses++) {
    assert(presses < 60, `the keyboard does not reach ${element}`);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
}

async function entersTokens({ page, address, tokens }) {
  await page.goto(address);
  await enter(page, "mdn_wrong");
  await sees(page, /Valid token required/);
  await page.getByLabel("Token", { exact: true }).focus();
  await enter(page, tokens.reader);
  await sees(page, "This token cannot see the cluster");
  await page.getByRole("link", { name: "Keys" }).click();
  await sees(page, /No bucket has keys yet/);
  await Promise.all([page.waitForEvent("load"), button(page, "Forget token").click()]);
  await enter(page, tokens.admin);
  await page.getByRole("link", { name: "Overview" }).click();
  await sees(page, "Healthy");
  assert.deepEqual(await page.evaluate(() => [localStorage.length, document.cookie]), [0, ""]);
}

async function divergesAndMerges({ page }) {
  // The page's node is not an end of the first link.
  await tabTo(page, button(page, "Cut the link between n2 and n3"));
  await button(page, "Cut the link between n1 and n3").click();
  await button(page, "Reconnect n3").waitFor();
  for (const name of ["n1", "n3", "n3"]) await button(page, `Add 1 at ${name}`).click();
  for (const [name, value] of Object.entries({ n1: "1", n2: "1", n3: "2" }))
    await sees(replica(page, name), value);
  await sees(page, "The replicas differ");
  await button(page, "Heal the link between n2 and n3").click();
  await tabTo(page, button(page, "Heal all"));
  for (const name of ["n1", "n2", "n3"]) await sees(replica(page, name), "3");
  await sees(page, "All replicas agree");
  await sees(page, "Healthy");
}

async function storeKeys(call) {
  await call("PUT", `v1/kv/b/${encodeURIComponent(HOSTILE)}`, HOSTILE, { "content-type": "text/html" });
  await call("PUT", "v1/kv/b?key64=_wA", new Uint8Array([0xff, 0xfe]));
  await call("PUT", "v1/kv/b/huge", "x".repeat(900_000));
  await call("POST", "v1/kv/b/map", '{"path":["n"],"op":"increment","by":9007199254740993}');
  for (const op of [
    { op: "score", value: 0.1 },
    { op: "increment", by: 0.2 },
  ])
    await call("POST", "v1/kv/b/top", JSON.stringify({ ...op, member: `a/${HOSTILE}` }));
  await call(
    "POST",
    "v1/kv/b/feed",
    JSON.stringify({ op: "push", value: HOSTILE, content_type: "text/plain" }),
  );
  await call(
    "POST",
    "v1/kv/b/journal",
    JSON.stringify({ op: "append", id: "7-1", fields: { "a:": HOSTILE } }),
  );
  await call("POST", "v1/kv/b/visitors?type=distinct", '{"op":"add","members":["ada"]}');
  await call("POST", "v1/kv/b/stock?type=bounded&consistency=all", '{"op":"increment","by":6}');
  await call("PATCH", "v1/kv/b/profile", JSON.stringify({ a: { [HOSTILE]: 1 } }));
  await call("POST", "v1/kv/b/profile", JSON.stringify({ op: "increment", path: ["a", HOSTILE], by: 0.5 }));
  const names = ["\ufffdbase64:_wA", "W".repeat(6000), ...Array.from({ length: 200 }, (_, n) => `e${n}`)];
  const scores = names.map((member, at) => ({ op: "score", member, value: -at }));
  await call("POST", "v1/kv/b/ranking", JSON.stringify({ ops: scores }));
  const pushes = Array(550).fill({
    bucket: "b",
    key: "pushed",
    type: "json",
    op: "push",
    path: [],
    value: 7,
  });
  for (let half = 0; half < 2; half++) await call("POST", "v1/batch", JSON.stringify({ ops: pushes }));
  await call("PUT", "v1/kv/queue:16/job", "mail");
  await call("PUT", "v1/kv/strong.b/k?timeout=20s", HOSTILE);
}

async function browsesKeys({ page, call }) {
  await storeKeys(call);
  await tabTo(page, page.getByRole("link", { name: "Keys" }));
  await button(page, "Refresh the buckets").click();
  await tabTo(page, page.getByRole("link", { name: /^b 12 keys/ }));
  for (const [key, shown] of [
    [HOSTILE, HOSTILE],
    ["\\xff\\x00", "ff fe"],
    ["huge", /900 kB · only the beginning/],
    ["map", "/n: 9007199254740993"],
    ["top", `a/${HOSTILE}: 0.3`],
    ["feed", HOSTILE],
    ["journal", `7-1 a:=${HOSTILE}`],
    ["stock", /6\s*Rights: n1: \d, n2: \d/],
    ["profile", /: 1 \+ 0.5/],
    ["visitors", "1 part of a HyperLogLog"],
  ]) {
    await page.getByRole("link", { name: key }).click();
    await sees(replica(page, "n1"), shown);
    await sees(replica(page, "n2"), "Same as at n1");
  }
  const value = valueCard(page);
  await sees(value, "About 1 member");
  await page.getByRole("link", { name: "pushed" }).click();
  await sees(value, /\[\s*7,\s*7,/);
  await page.getByRole("link", { name: "ranking" }).click();
  await sees(value, /ff 000.*W{200}…-1.*e0-2.*202 elements in all/);
  await sees(replica(page, "n1"), /W{200}…: -1\s+e0: -2\s+e1: -3\s+e10: -12/);
  await page.getByRole("link", { name: /^queue:16/ }).click();
  await page.getByRole("link", { name: /^job register/ }).click();
  await sees(replica(page, "n1"), "mail");
  await page.getByRole("link", { name: /^strong\.b/ }).click();
  await page.getByRole("link", { name: /^k register/ }).click();
  await sees(value, HOSTILE);
  assert.equal(await page.evaluate(() => window.ran), undefined);
}

/** Goes back through the points since a time with the keyboard, until one has this text. */
async function readsOut(page, sinceMs, text) {
  let back = 0;
  const plot = page.getByRole("slider", { name: "Requests per second" });
  for (const end = Date.now() + 60_000; !text.test(await plot.getAttribute("aria-valuetext"));) {
    assert(Date.now() < end, `no point has ${text}`);
    back = back * 5_000 > Date.now() - sinceMs ? 0 : back + 1;
    await plot.press(back === 0 ? "End" : "ArrowLeft");
  }
}

async function plotsTheLoadAlone({ page, address, call }) {
  await page.goto(address);
  // A point has 5 s. The present one may have requests of the last step, and is not plotted yet.
  await page.waitForTimeout(5_100 - (Date.now() % 5_000));
  const plot = (text) => page.locator(`[aria-label="Requests per second"][aria-valuetext${text}]`);
  await plot('$="reads 0, writes 0, batches, other 0, failed 0"').waitFor();
  const sentMs = Date.now();
  await call("GET", "v1/kv/b/map");
  await readsOut(page, sentMs, /reads 0.2, writes 0, batches, other 0,/);
  const log = readFileSync(`${directory}/dev/n1.log`, "utf8");
  const refusals = log.split("\n").filter((line) => line.includes("audit") && line.includes("refused"));
  assert(
    refusals.length > 0 && refusals.length <= 5,
    `only the first requests of two tokens are refused: ${refusals}`,
  );
}

/** Sends commands to another node than that of the page, before the page is opened. */
async function showsRedis({ page, address, nodes, tokens }) {
  await page.goto("about:blank");
  const socket = connect(Number(nodes[1].redis.split(":").at(-1)), "127.0.0.1");
  const many = Array(500).fill(`INCR '${HOSTILE}'`);
  const commands = ["SET visits 5", "INCRBY visits 3", "HSET user visits 5", "HINCRBY user visits 1"];
  const sentMs = Date.now();
  socket.write([`AUTH ${tokens.admin}`, ...many, ...commands, "QUIT\r\n"].join("\r\n"));
  assert.match(Buffer.concat(await socket.toArray()).toString(), /:8\r\n:1\r\n:6\r\n/);
  await page.goto(address);
  await button(page, "1 hour").click();
  await readsOut(page, sentMs, /writes \d\d/);
  const slowest = page.getByRole("table", { name: "Slowest requests" });
  await sees(slowest.getByRole("row").filter({ hasText: "Redis" }), `redis-0/${HOSTILE}`);
  for (const [key, value, part] of [
    ["visits", "8", "3"],
    ["user", "6", /^\/visits: 5 \+ 1$/],
  ]) {
    await open(page, address, "redis-0", key);
    await sees(valueCard(page), value);
    await sees(replica(page, "n1"), part);
  }
}

async function showsPlacements({ page, address, call }) {
  await call("POST", "v1/cluster/plan/commit?placement=jp&copies=ap=1");
  await call("PUT", "v1/kv/users@jp/42?timeout=30s", "Ada");
  await page.goto(address);
  await sees(page.getByRole("table", { name: "Placements" }), "n3: 32");
  await page.goto(`${address}#keys?bucket=users%40jp&key64=NDI`);
  await sees(replica(page, "n3"), "Ada");
  assert.equal(await replica(page, "n1").count(), 0);
}

async function runsNoStoredValue({ page, address, call, tokens }) {
  await call("PUT", "v1/kv/b/script", "window.ran=1", { "content-type": "text/javascript" });
  await page.route("**/v1/kv/**", (route) =>
    route.continue({ headers: { ...route.request().headers(), authorization: `Bearer ${tokens.admin}` } }),
  );
  const load = () =>
    document.head.append(Object.assign(document.createElement("script"), { src: "v1/kv/b/script" }));
  await assert.rejects(page.evaluate(load), /TrustedScriptURL/);
  await page.goto(`${address}v1/kv/b/${encodeURIComponent(HOSTILE)}`);
  assert.deepEqual(await page.evaluate(() => [document.scripts.length, window.ran, window.origin]), [
    1,
    undefined,
    "null",
  ]);
  await page.unrouteAll();
  await page.goto("about:blank");
}

/** The proxy adds a prefix and changes `Host`. It also forges names, which no node would accept. */
async function onlyReadsBehindAProxyWithHostileNames({ page, address, tokens, origins }) {
  const proxy = createServer((asked, answer) => {
    const headers = { ...asked.headers, host: "localhost" };
    const passed = request(
      address + asked.url.slice("/db/".length),
      { headers, method: asked.method },
      async (got) => {
        const forged = JSON.stringify(HOSTILE);
        const text = Buffer.concat(await got.toArray()).toString();
        delete got.headers["content-length"];
        answer.writeHead(got.statusCode, got.headers).end(text.replace(/"(n2|ap)"/g, forged));
      },
    );
    asked.pipe(passed);
  });
  await once(proxy.listen(Number(new URL(address).port) + 50, "127.0.0.1").unref(), "listening");
  const origin = `http://127.0.0.1:${proxy.address().port}`;
  origins.add(origin);
  await page.goto(`${origin}/db/`);
  await enter(page, tokens.admin);
  await page.getByRole("cell", { name: HOSTILE }).nth(1).waitFor();
  assert.deepEqual(await page.evaluate(() => [document.images.length, window.ran]), [1, undefined]);
  await open(page, `${origin}/db/`, "e", "tags");
  await sees(page.getByRole("note"), `--http-cors-origins ${origin}`);
  await sees(valueCard(page), "jazz");
  assert.deepEqual(await valueCard(page).getByRole("button").allTextContents(), ["Refresh"]);
  assert.equal(await page.getByRole("link", { name: "New key" }).count(), 0);
  await page.goto(address);
  await sees(page, "Healthy");
}

async function namesKilledNodes({ page, nodes }) {
  process.kill(nodes[2].pid, "SIGKILL");
  await page.getByRole("heading", { name: "n3 does not answer" }).waitFor();
  await sees(page, "meridian cluster remove n3");
  await sees(page, "Without the requests at n3.");
  await page.goto(`${address}#keys`);
  await sees(page, "The buckets of @jp cannot be reached.");
  await page.goBack();
  process.kill(nodes[0].pid, "SIGKILL");
  await page.getByRole("heading", { name: "n1 does not answer" }).waitFor();
  await page.getByRole("link", { name: "Open n2" }).waitFor();
}
