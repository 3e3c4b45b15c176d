// Opens a browser beside a running `meridian dev --faults`, for the test and for the screenshot.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const tools = process.env.MERIDIAN_TOOLS ?? new URL("../../../target/tools", import.meta.url).pathname;
const { chromium } = createRequire(`${tools}/node/`)("playwright-core");

/** Calls `play` with a page, and with the cluster whose data is in `directory` below `dev`. */
export async function stage({ browser: executablePath, directory, address, window = {} }, play) {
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
  const args = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const browser = await chromium.launch({ executablePath, args });
  try {
    const page = await (await browser.newContext(window)).newPage();
    await play({ page, address, nodes, call });
  } finally {
    await browser.close();
  }
}
