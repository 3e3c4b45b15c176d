// The value of a key in a bucket of Redis. The replicas show its parts: a number that was set and
// then incremented is a register and a counter.

import { caught, send } from "./api.js";
import { h } from "./dom.js";
import { bytesView } from "./values.js";

/** @typedef {{node: string, bytes: Uint8Array}} Value */

/**
 * Reads the value of a key whose parts do not show it. Returns undefined for any other key.
 * @param {string} target The bucket and the key, as in a URL.
 * @param {import("./values.js").Replica[]} replicas
 * @returns {Promise<Value | undefined>}
 */
export async function readValue(target, replicas) {
  const hasCounter = replicas.some(({ sum, fields = [] }) =>
    sum !== undefined || fields.some((entry) => entry.type === "counter" && !entry.of),
  );
  if (!/^redis-(\d|1[0-5])\?/.test(target) || !hasCounter) return undefined;
  const page = replicas.some((replica) => replica.more) ? "&limit=100" : "";
  try {
    const { headers, bytes } = await send(`v1/kv/${target}${page}`);
    return { node: headers.get("meridian-served-by")?.split(";")[0] ?? "", bytes };
  } catch (error) {
    // The key is gone, or has conflicting types because the cluster serves no Redis.
    if ([404, 409].includes(caught(error).status)) return undefined;
    throw error;
  }
}

/** @param {Value} value */
export function valueView({ node, bytes }) {
  return h(
    "section.copy-card",
    { "aria-label": "Value" },
    h("div.row", {}, h("h3", {}, "Value"), h("span.note", {}, `as read at ${node}; its parts follow`)),
    h("div.content", {}, bytesView(bytes, { bytes: bytes.length })),
  );
}
