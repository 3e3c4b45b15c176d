// One merging key at each of its replicas. Under `--faults` also across a cut, and with forms that
// write at a chosen node.

import { caught, get, pauseAfter, send } from "./api.js";
import { failure, h, redraw, repeat, submitted } from "./dom.js";
import { faults, isCut, isCutOff, linksOf, setLinks } from "./faults.js";
import { status } from "./status.js";
import { contentView, typesOf } from "./values.js";

/** @typedef {import("./values.js").Replica} Replica */
/** @typedef {{shard: number, agree: boolean | null, unreachable: string[], replicas: Replica[]}} Inspection */
/**
 * @typedef {object} Shown
 * @property {string} target The bucket and the key, as in a URL.
 * @property {Inspection} [inspection]
 * @property {import("./api.js").ApiError} [error]
 * @property {Error} [writeError]
 * @property {boolean} [isPaused] True if only a button reads the key again.
 */

/** @type {Shown | undefined} The key that is on the page. */
let shown;

/**
 * Describes a key, and keeps reading it while it is on the page.
 * @param {string} target The bucket and the key, like `users?key64=NDI`.
 * @param {string} [newType] The type that a write gives to the key if it does not exist.
 */
export function replicasView(target, newType = "register") {
  if (shown?.target !== target || !isOnPage()) shown = follow(target);
  const key = shown;
  const { inspection } = key;
  if (!inspection)
    return h("div.replicas", {}, failure(key.error) || h("p.empty", {}, "Reading the replicas…"));
  const type = inspection.replicas.flatMap(typesOf)[0] ?? newType;
  const order = new Intl.Collator("en", { numeric: true });
  const names = [...inspection.replicas.map((replica) => replica.node), ...inspection.unreachable].sort(
    order.compare,
  );
  const { tone, text } = key.error ? { tone: "idle", text: "This is an old state" } : agreement(inspection);
  return h(
    "div.replicas",
    { key: target },
    h(
      "p.row",
      {},
      h("b.dot", { class: tone, role: "status" }, text),
      h(
        "span.note",
        {},
        `${inspection.replicas.some((replica) => typesOf(replica).length) ? `${type} in ` : ""}shard ${inspection.shard}`,
      ),
      key.isPaused && h("button", { onclick: rereadReplicas }, "Read again"),
    ),
    failure(key.error ?? key.writeError),
    h(
      "div.copies",
      {},
      names.map((name) => replicaView(key, name, type)),
    ),
  );
}

/**
 * Returns a text that changes whenever a replica of a key does, or "" before the first answer.
 * @param {string} target
 */
export function digestsOf(target) {
  const replicas = shown?.target === target ? shown.inspection?.replicas : undefined;
  return [...new Set(replicas?.map((replica) => replica.digest))].sort().join();
}

/** Reads the replicas of the key on the page at once. */
export function rereadReplicas() {
  if (shown && isOnPage()) shown = follow(shown.target, shown.inspection);
}

/**
 * @param {string} target
 * @param {Inspection} [inspection] Stands until there is a newer one.
 */
function follow(target, inspection) {
  /** @type {Shown} */
  const key = { target, inspection };
  let isFirst = true;
  repeat(async () => {
    if (!isFirst && (shown !== key || !isOnPage())) return null;
    isFirst = false;
    try {
      key.inspection = await inspect(target);
      key.error = undefined;
    } catch (error) {
      key.error = caught(error);
    }
    // Each replica reads all of a large key to compare it.
    const isLarge = key.inspection?.replicas.some(
      (replica) => replica.more || replica.head?.some((entry) => entry.truncated),
    );
    const pauseMs = isLarge ? null : pauseAfter(key.error, faults.isEnabled ? 500 : 2000);
    key.isPaused = pauseMs === null;
    return pauseMs;
  });
  return key;
}

function isOnPage() {
  return document.querySelector(".replicas") !== null;
}

/**
 * Asks the page's node, and each node that is cut off from it.
 * @param {string} target
 * @returns {Promise<Inspection>}
 */
async function inspect(target) {
  const path = `v1/inspect/${target}`;
  const isBeyond = (/** @type {string} */ name) =>
    faults.cuts.has(name) && isCut(status.cluster?.node ?? "", name);
  // A node that does not answer here either stays among the unreachable ones.
  const beyond = [...faults.bases]
    .filter(([name]) => isBeyond(name))
    .map(([, base]) => get(path, { base, exact: true }).catch((error) => void caught(error)));
  /** @type {Inspection[]} */
  const [own, ...others] = await Promise.all([get(path, { exact: true }), ...beyond]);
  const found = others.flatMap((other) => other?.replicas ?? []);
  const replicas = [
    ...own.replicas,
    ...own.unreachable.flatMap((name) => found.find(({ node }) => node === name) ?? []),
  ];
  return {
    ...own,
    replicas,
    unreachable: own.unreachable.filter((name) => !found.some(({ node }) => node === name)),
  };
}

/**
 * @param {Inspection} inspection
 * @returns {import("./status.js").Condition}
 */
function agreement({ agree, replicas, unreachable }) {
  if (agree) return { tone: "good", text: "All replicas agree" };
  if (!replicas.length) return { tone: "bad", text: "No replica answers" };
  if (new Set(replicas.map((replica) => replica.digest)).size > 1)
    return { tone: "warn", text: "The replicas differ" };
  if (replicas.some((replica) => replica.uncounted || !replica.digest) || agree === null) {
    return { tone: "idle", text: "The replicas cannot be compared" };
  }
  return unreachable.length
    ? { tone: "idle", text: "The replicas that answer agree" }
    : { tone: "good", text: "All replicas agree" };
}

/**
 * @param {Shown} key
 * @param {string} name
 * @param {string} type
 */
function replicaView(key, name, type) {
  const replica = key.inspection?.replicas.find(({ node }) => node === name);
  const region = status.cluster?.members.find((member) => member.name === name)?.region;
  const isUsable = faults.cuts.has(name);
  const first = key.inspection?.replicas[0];
  const isRepeated = key.inspection?.agree && replica !== first && type !== "counter" && first?.head?.length;
  const isRedis = /^(redis-(\d|1[0-5])\?|queue:)/.test(key.target);
  const content = isRepeated
    ? h("p.absent", {}, `Same as at ${first.node}`)
    : replica && contentView(replica, isRedis);
  return h(
    "section.copy-card",
    { "aria-label": `Replica at ${name}` },
    h("div.row", {}, h("h3", {}, name), h("span.note", {}, region), isUsable && cutButton(name)),
    h("div.content", {}, content ?? h("p.absent", {}, "No answer")),
    isUsable && writeView(key, name, type),
  );
}

/** @param {string} name */
function cutButton(name) {
  const links = linksOf(name);
  const isAlone = isCutOff(name);
  const text = isAlone ? "Reconnect" : "Cut off";
  const onclick = () => setLinks(links, !isAlone);
  return (
    links.length > 0 &&
    h("button", { class: isAlone && "primary", onclick, "aria-label": `${text} ${name}` }, text)
  );
}

/**
 * @param {Shown} key
 * @param {string} name
 * @param {string} type
 */
function writeView(key, name, type) {
  const write = async (/** @type {string} */ method, /** @type {string} */ body, query = "") => {
    try {
      await send(`v1/kv/${key.target}${query}`, { base: faults.bases.get(name), method, body });
      key.writeError = undefined;
    } catch (error) {
      key.writeError = caught(error);
    }
    redraw();
  };
  if (type === "counter") {
    return h(
      "button",
      { onclick: () => write("POST", '{"op":"increment"}'), "aria-label": `Add 1 at ${name}` },
      "Add 1",
    );
  }
  if (!["set", "register", "multi"].includes(type)) return null;
  const onsubmit = submitted((text, input) => {
    input.value = "";
    if (type === "set") write("POST", JSON.stringify({ op: "add", members: [text] }));
    else write("PUT", text, `&type=${type}&overwrite=true`);
  });
  const [noun, verb] = type === "set" ? ["Member", "Add"] : ["Value", "Write"];
  const input = h("input", {
    required: true,
    placeholder: noun,
    "aria-label": `${noun} at ${name}`,
    autocomplete: "off",
  });
  return h("form.row", { onsubmit }, input, h("button", { "aria-label": `${verb} at ${name}` }, verb));
}
