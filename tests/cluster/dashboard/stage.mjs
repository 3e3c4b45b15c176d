// Starts `meridian dev --faults` and a browser, for the test and for the screenshot.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const tools = process.env.MERIDIAN_TOOLS ?? new URL("../../../target/tools", import.meta.url).pathname;
const { chromium } = createRequire(`${tools}/node/`)("playwright-core");

/** Calls `play` with a page and a cluster in `directory`, and then stops both. */
export async function stage(
  { binary, browser: executablePath, directory, port, env = {}, window = {} },
  play,
) {
  const dev = spawn(binary, ["dev", "--faults", "--http-base", port, "--data-dir", `${directory}/dev`], {
    env: { ...process.env, XDG_DATA_HOME: `${directory}/home`, ...env },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(dev, "exit");
  let browser;
  try {
    const args = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
    const lines = [];
    for await (const line of createInterface(dev.stdout)) {
      if (line === "ready") break;
      lines.push(line);
    }
    const address = lines.find((line) => line.startsWith("dashboard: "))?.split(" ")[1];
    if (!address) throw new Error(`meridian dev has printed no address: ${lines}`);
    const { nodes } = JSON.parse(readFileSync(`${directory}/dev/endpoints.json`));
    const admin = readFileSync(`${directory}/dev/n1/admin.token`, "utf8").trim();
    const call = async (method, path, body, headers = {}) => {
      const answer = await fetch(address + path, {
        method,
        body,
        headers: { authorization: `Bearer ${admin}`, ...headers },
      });
      const text = await answer.text();
      if (!answer.ok) throw new Error(`${method} ${path}: ${text}`);
      return text;
    };
    browser = await chromium.launch({ executablePath, args });
    const page = await (await browser.newContext(window)).newPage();
    await play({ page, address, nodes, call });
  } finally {
    await browser?.close();
    dev.kill();
    await exited;
  }
}
