// Cuts and heals links under `--faults`. A link is cut while one of its two nodes says so.

import { caught, get, pauseAfter, send } from "./api.js";
import { redraw, repeat } from "./dom.js";
import { present, status } from "./status.js";

const PATH = "v1/dev/links";
const POLL_MS = 1000;

export const faults = {
  isEnabled: "faults" in document.body.dataset,
  /** @type {Map<string, string>} The address of each node that the page can use; empty for its own. */
  bases: new Map(),
  /** @type {Map<string, string[]>} The links that each node has cut. Has only nodes that answer. */
  cuts: new Map(),
  /** @type {Error | undefined} The error of the last change. */
  error: undefined,
};

/** The changes, one after the other. Each replaces a node's whole list. */
let changes = Promise.resolve();

/** Finds the other nodes, and from then on asks each for its cuts. */
export async function findNodes() {
  const own = status.cluster?.node;
  if (!own) return pauseAfter(status.error, 100);
  try {
    /** @type {{ports: Record<string, number>}} */
    const { ports } = await get(PATH);
    // The nodes allow each other only under these names, which a proxy or a tunnel would change.
    const isDirect =
      ["127.0.0.1", "localhost"].includes(location.hostname) && ports[own] === Number(location.port);
    for (const [name, port] of isDirect ? Object.entries(ports) : []) {
      faults.bases.set(name, `http://${location.hostname}:${port}/`);
    }
    faults.bases.set(own, "");
  } catch (error) {
    return pauseAfter(caught(error), POLL_MS);
  }
  for (const name of faults.bases.keys()) repeat(() => pollCuts(name));
  return null;
}

/**
 * @param {string} one
 * @param {string} other
 */
export function isCut(one, other) {
  return Boolean(faults.cuts.get(one)?.includes(other) || faults.cuts.get(other)?.includes(one));
}

/**
 * Returns the links between a member and all others.
 * @param {string} name
 */
export function linksOf(name) {
  const members = status.cluster ? present(status.cluster) : [];
  return members.filter((member) => member.name !== name).map((member) => [name, member.name]);
}

/**
 * Returns true if a member has links, and all of them are cut.
 * @param {string} name
 */
export function isCutOff(name) {
  const links = linksOf(name);
  return links.length > 0 && links.every(([one, other]) => isCut(one, other));
}

/** Returns each link that is cut, once. */
export function cutLinks() {
  const links = [...faults.cuts].flatMap(([name, cut]) => cut.map((other) => [name, other].sort()));
  return [...new Map(links.map((link) => [link.join(" "), link])).values()];
}

/**
 * Cuts links at one of their nodes, or heals them at both.
 * @param {string[][]} links Pairs of names.
 * @param {boolean} cuts
 */
export function setLinks(links, cuts) {
  const ends = links.flatMap(([one, other]) => {
    const usable = [
      [one, other],
      [other, one],
    ].filter(([name]) => faults.cuts.has(name));
    return cuts ? usable.slice(0, 1) : usable;
  });
  changes = changes.then(async () => {
    faults.error = undefined;
    for (const name of new Set(ends.map(([name]) => name))) {
      const others = ends.filter((end) => end[0] === name).map((end) => end[1]);
      await change(name, others, cuts).catch((error) => (faults.error = caught(error)));
    }
    redraw();
  });
}

/**
 * @param {string} name
 * @param {string[]} others
 * @param {boolean} cuts
 */
async function change(name, others, cuts) {
  const kept = (await readCuts(name)).filter((other) => !others.includes(other));
  const cut = cuts ? [...kept, ...others] : kept;
  await send(PATH, { base: faults.bases.get(name), method: "PUT", body: JSON.stringify({ cut }) });
  faults.cuts.set(name, cut);
}

/** @param {string} name */
async function pollCuts(name) {
  try {
    faults.cuts.set(name, await readCuts(name));
    return POLL_MS;
  } catch (error) {
    faults.cuts.delete(name);
    return pauseAfter(caught(error), POLL_MS);
  }
}

/**
 * @param {string} name
 * @returns {Promise<string[]>}
 */
async function readCuts(name) {
  return (await get(PATH, { base: faults.bases.get(name), timeMs: 3000 })).cut;
}
