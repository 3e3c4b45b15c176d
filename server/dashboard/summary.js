// The value of a key whose stored parts do not show it: a number of Redis that was set and then
// incremented, an estimate, a document, and the size and the leaders of a large collection.

import { caught, send } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { bytesView, memberText, typesOf } from "./values.js";

/** @typedef {{node: string, bytes: Uint8Array, summary?: string}} Value */

/** @type {Record<string, [string, (answer: any) => string]>} A query for each type, and its text. */
const SUMMARIES = {
  distinct: ["", (estimate) => `About ${count(estimate, "member")}`],
  bounded: ["", (value) => `${value} left`],
  list: ["&limit=1", (page) => count(page.count, "item")],
  stream: ["&limit=1", (page) => `Entries: ${page.count.toLocaleString("en")}`],
  sorted: ["&order=desc&limit=10", leaders],
};

/** @param {{count: number, members: {member: string, score: number | string}[]}} page */
function leaders(page) {
  const lines = page.members.map(({ member, score }) => `${memberText(member)}: ${score}`);
  return [`${count(page.count, "member")}. The highest scores:`, ...lines].join("\n");
}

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
  const [type] = replicas.flatMap(typesOf);
  const isLarge = replicas.some((replica) => replica.more);
  const summed = isLarge || type === "distinct" ? SUMMARIES[type] : undefined;
  if (!summed && type !== "json" && !(hasCounter && /^(redis-(\d|1[0-5])\?|queue:)/.test(target))) return undefined;
  const query = summed ? `&type=${type}${summed[0]}` : isLarge ? "&limit=100" : "";
  try {
    const { headers, bytes } = await send(`v1/kv/${target}${query}`).catch((error) => {
      // A document that is an array has no pages.
      if (type === "json" && caught(error).status === 422) return send(`v1/kv/${target}`);
      throw error;
    });
    const summary = summed?.[1](JSON.parse(new TextDecoder().decode(bytes)));
    return { node: headers.get("meridian-served-by")?.split(";")[0] ?? "", bytes, summary };
  } catch (error) {
    // The key is gone, or has conflicting types because the cluster serves no Redis.
    if ([404, 409].includes(caught(error).status)) return undefined;
    throw error;
  }
}

/** @param {Value} value */
export function valueView({ node, bytes, summary }) {
  return h(
    "section.copy-card",
    { "aria-label": "Value" },
    h("div.row", {}, h("h3", {}, "Value"), h("span.note", {}, `as read at ${node}; its parts follow`)),
    h("div.content", {}, summary ? h("pre", {}, summary) : bytesView(bytes, { bytes: bytes.length })),
  );
}
