// Configuration in a strong bucket: changes that lose no update, and a watch.
//
//   await update(client, "strong.app", "limit", (limit = 0) => limit + 100);
//   for await (const settings of watch(client, "strong.app")) console.log(settings.get("limit"));

import { setTimeout as sleep } from "node:timers/promises";
import { Answer, MeridianError, base64url, checkBucket, deadline } from "./client.mjs";
import { except, keyTarget, unreachable } from "./client.mjs";

/** @typedef {import("./client.mjs").Client} Client */
/** @typedef {{key: string, value?: unknown, content_type?: string, deleted?: boolean}} Change */

/** The time after which a silent node counts as failed. A node sends a bookmark every 5 s. */
const SILENCE_MAX = 15_000;
/** JSON that loses no digit when it is parsed. So 007 and 1.10 stay text. */
const SCALAR = /^(true|false|-?(0|[1-9]\d{0,8})(\.\d{0,5}[1-9])?|-?[1-9]\d{9,14})$/;

/**
 * @param {Client} client
 * @param {string} bucket
 * @param {string} key
 * @returns {Promise<{value: unknown, revision: number} | undefined>} The key, if it exists.
 */
export async function read(client, bucket, key) {
  const target = keyTarget(checkBucket(bucket, { strong: true }), key);
  const answer = await client.request("GET", target).catch(except("key_not_found"));
  if (!answer) return undefined;
  const value = setting(answer.value(), answer.headers.get("content-type"));
  return { value, revision: answer.revision() };
}

/**
 * Stores `change(value)`, and begins again if another was faster.
 * @param {Client} client
 * @param {string} bucket
 * @param {string} key
 * @param {(value: any) => unknown} change
 * @returns {Promise<number>} The revision.
 */
export async function update(client, bucket, key, change) {
  for (;;) {
    const old = await read(client, bucket, key);
    /** @type {Record<string, string>} */
    const headers = old ? { "if-match": `"${old.revision}"` } : { "if-none-match": "*" };
    const body = await change(old?.value);
    if (body === undefined) throw new TypeError("`change` must return the new value");
    const sent = client.request("PUT", keyTarget(bucket, key), { body, headers });
    const answer = await sent.catch(except("condition_failed"));
    if (answer) return answer.revision();
  }
}

/**
 * Yields all keys with a prefix and their values: at once, and then after changes. It never shows
 * half of a transaction, and goes on through outages until `signal` aborts. Keys that are not UTF-8
 * are left out.
 * @param {Client} client
 * @param {string} bucket
 * @param {{prefix?: string, signal?: AbortSignal}} [options]
 * @returns {AsyncGenerator<Map<string, unknown>, void>}
 */
export async function* watch(client, bucket, { prefix = "", signal } = {}) {
  const path = `/v1/watch/${checkBucket(bucket, { strong: true })}?prefix64=${base64url(prefix)}`;
  /** @type {Map<string, unknown>} */
  const keys = new Map();
  let cursor = "start";
  let failures = 0;
  while (!signal?.aborted) {
    const endpoint = client.endpoint;
    try {
      for await (const batch of batches(client, endpoint, `${path}&since=${cursor}`, signal)) {
        const isFirst = cursor === "start";
        if (isFirst) keys.clear();
        for (const { key, value, content_type: type, deleted } of batch.changes) {
          if (deleted) keys.delete(key);
          else keys.set(key, setting(value, type));
        }
        cursor = batch.cursor;
        failures = 0;
        if (isFirst || batch.changes.length > 0) yield new Map(keys);
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (!(error instanceof MeridianError)) throw error;
      if (error.code === "cursor_too_old") cursor = "start";
      else if (!error.temporary) throw error;
      console.warn(`the watch of ${bucket} connects again: ${error.message}`);
      await sleep(client.failOver(endpoint, error, ++failures));
    }
  }
}

/**
 * @param {unknown} value
 * @param {string | null} [type]
 * @returns {unknown} The value. Text like 100 or true, as `meridian put` stores it, counts as JSON.
 */
function setting(value, type) {
  const isText = type?.startsWith("text/plain") && typeof value === "string";
  return isText && SCALAR.test(value) ? JSON.parse(value) : value;
}

/**
 * Yields the changes before each bookmark, with its cursor. It always ends with an error.
 * @param {Client} client
 * @param {string} endpoint
 * @param {string} target
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<{changes: Change[], cursor: string}, void>}
 */
async function* batches(client, endpoint, target, signal) {
  const limit = deadline(SILENCE_MAX, signal);
  try {
    const response = await client.stream(endpoint, target, limit.signal);
    if (!response.ok || !response.body) throw new Answer(response, await response.text()).error();
    /** @type {Change[]} */
    let changes = [];
    let rest = "";
    // A chunk can end within an event, and within a character.
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      limit.refresh();
      const events = (rest + chunk.value).split("\n\n");
      rest = events.pop() ?? "";
      for (const lines of events.map((event) => event.split("\n"))) {
        const field = (/** @type {string} */ name) =>
          lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2) ?? "";
        if (field("event") === "change") {
          const change = JSON.parse(field("data"));
          if ("key" in change) changes.push(change);
        } else if (field("event") === "bookmark") {
          yield { changes, cursor: field("id") };
          changes = [];
        } else if (field("event") === "end") {
          // If the reason lasts, the next request gets it as its answer.
          throw new MeridianError("ended", field("data"), { temporary: true });
        }
      }
    }
    throw new Error("the watch was closed");
  } catch (error) {
    throw error instanceof MeridianError ? error : unreachable(endpoint, error);
  } finally {
    limit.clear();
  }
}
