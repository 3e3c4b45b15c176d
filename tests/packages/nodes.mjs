// Nodes for the tests of the JavaScript package, from the binary in MERIDIAN_BIN.

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Client } from "meridian-kv";

export const BINARY = process.env.MERIDIAN_BIN;
/** The tests use the 250 ports from this one on. */
export const PORT = 24000;
/** The time after which a wait counts as failed. */
export const PATIENCE = 60_000;

/** A directory, and processes that end with it. */
export class Nodes {
  directory = mkdtempSync(join(tmpdir(), "meridian-"));
  // A node takes every variable that begins with MERIDIAN_ for an option.
  #variables = { PATH: process.env.PATH, XDG_DATA_HOME: this.directory };
  #options = { cwd: this.directory, env: this.#variables };
  #cleanups = [];
  #nodes = [];

  run(words) {
    return execFileSync(BINARY, words.split(" "), { ...this.#options, encoding: "utf8" });
  }

  /** Starts three nodes, and returns their endpoints. */
  async dev(port) {
    const words = ["dev", "--faults", "--http-base", port, "--data-dir", `${this.directory}/dev`];
    const dev = this.#spawn([BINARY, ...words], ["ignore", "pipe", "inherit"]);
    for await (const line of createInterface(dev.stdout)) {
      if (line !== "ready") continue;
      this.#nodes = JSON.parse(readFileSync(`${this.directory}/dev/endpoints.json`)).nodes;
      // A new node counts for a level only after it has heard from all others.
      const check = ["cluster", "status", "--check", "--endpoint", this.#nodes[0].http];
      const end = performance.now() + PATIENCE;
      while (spawnSync(BINARY, check, this.#options).status !== 0) {
        assert(performance.now() < end, "the cluster is not healthy");
      }
      return this.#nodes.map((node) => node.http);
    }
    assert.fail("meridian dev has ended");
  }

  /** Starts a node, and returns its process id when it is ready. */
  async start(command, endpoint) {
    const { pid } = this.#spawn(command, "ignore");
    await new Client([endpoint], { timeout: PATIENCE }).request("GET", "/readyz");
    return pid;
  }

  kill(index) {
    process.kill(this.#nodes[index].pid, "SIGKILL");
  }

  async restart(index) {
    const node = this.#nodes[index];
    node.pid = await this.start(node.command, node.http);
  }

  pause(index) {
    const { pid } = this.#nodes[index];
    process.kill(pid, "SIGSTOP");
    this.#cleanups.push(() => process.kill(pid, "SIGCONT"));
  }

  async cutOff(index) {
    const { id, http } = this.#nodes[index];
    const options = { body: { cut: [id] }, repeatable: true };
    await new Client([http]).request("PUT", "/v1/dev/links", options);
  }

  async close() {
    for (const cleanup of this.#cleanups.reverse()) await cleanup();
    rmSync(this.directory, { recursive: true });
  }

  #spawn([program, ...words], stdio) {
    const child = spawn(program, words, { ...this.#options, stdio });
    const exited = once(child, "exit");
    this.#cleanups.push(() => child.kill() && exited);
    return child;
  }
}

/** Returns an endpoint that passes its first connection to `serve`, and the result of that. */
export async function serveOnce(serve) {
  const server = createServer();
  await once(server.listen(PORT + 50, "127.0.0.1"), "listening");
  const served = once(server, "connection").then(([connection]) => {
    server.close();
    return serve(connection);
  });
  return [`http://127.0.0.1:${PORT + 50}`, served];
}
