// The page of buckets and keys. Listings cost the cluster work, so they are read only on request.

import { caught, get } from "./api.js";
import { card, failure, h, redraw, sentence, submitted } from "./dom.js";
import { count, keyText, size, toKey64 } from "./format.js";
import { replicasView } from "./replicas.js";
import { strongView } from "./strong.js";

/** @typedef {{bucket: string, keys: number, bytes: number, exact: boolean, more?: boolean}} Bucket */
/** @typedef {{key?: string, key64?: string, type: string, bytes?: number}} Key */

const PAGE_SIZE = 100;
/** Maximum number of entries on the page. Beyond it the earliest ones are dropped. */
const ENTRIES_MAX = 1000;

/**
 * The pages of a listing that have been read.
 * @template Entry
 */
class Listing {
  /** @type {Entry[]} */
  entries = [];
  /** @type {string | undefined} */
  next;
  /** @type {Error | undefined} */
  error;
  /** @type {string[]} The placements whose buckets may be missing. */
  unreachable = [];
  isLoading = false;

  /**
   * Reads the first page.
   * @param {string} path A path with a query.
   * @param {string} field The field of the answer that has the entries.
   */
  constructor(path, field) {
    this.path = path;
    this.field = field;
    this.load();
  }

  /** Reads the next page. */
  async load() {
    if (this.isLoading) return;
    this.isLoading = true;
    try {
      const page = await get(this.next ? `${this.path}&cursor=${encodeURIComponent(this.next)}` : this.path);
      this.entries = [...this.entries, ...page[this.field]].slice(-ENTRIES_MAX);
      this.next = page.next;
      this.unreachable = [...new Set([...this.unreachable, ...(page.unreachable ?? [])])];
      this.error = undefined;
    } catch (error) {
      this.error = caught(error);
    }
    this.isLoading = false;
    redraw();
  }

  /**
   * @param {(entry: Entry) => import("./dom.js").View} entryView
   * @param {string} empty The text for a listing without entries.
   */
  view(entryView, empty) {
    const isEmpty = !this.entries.length && !this.next && !this.error && !this.unreachable.length;
    const onclick = () => {
      this.load();
      redraw();
    };
    return [
      h(
        "ul.listing",
        { key: this.path },
        this.entries.map((entry) => h("li", {}, entryView(entry))),
      ),
      isEmpty && h("p.empty", {}, this.isLoading ? "Loading…" : sentence(empty)),
      ...this.unreachable.map((name) => h("p.note", {}, `The buckets of @${name} cannot be reached.`)),
      failure(this.error),
      (this.next || this.error) &&
        h("button", { onclick }, this.isLoading ? "Loading…" : this.error ? "Try again" : "More"),
    ];
  }
}

/** @type {Listing<Bucket> | undefined} */
let buckets;
/** @type {Listing<Key> | undefined} */
let keys;

/** @param {URLSearchParams} place The bucket, the prefix and the key that the address names. */
export function keysPage(place) {
  const bucket = place.get("bucket") ?? "";
  const prefix = place.get("prefix") ?? "";
  const key64 = place.get("key64") ?? "";
  // Neither can then change the path of a request.
  if (!/^([\w-][\w.-]*(@\w\w)?|queue:\d+)?$/.test(bucket) || !/^([\w-]{4})*([\w-]{2,3})?$/.test(key64)) {
    const rule = "The name of a bucket has the characters `a-z 0-9 . _ -`, and `key64` is base64url.";
    return [
      card(
        "Invalid bucket or key",
        null,
        h("p", {}, sentence(rule)),
        h("a", { href: "#keys" }, "Show all buckets"),
      ),
    ];
  }
  return [h("div.browser", {}, bucketsView(bucket), keysView(bucket, prefix, key64), keyView(bucket, key64))];
}

/** @param {string} chosen */
function bucketsView(chosen) {
  buckets ??= new Listing(`v1/kv?limit=${PAGE_SIZE}`, "buckets");
  const entryView = (/** @type {Bucket} */ { bucket, keys, bytes, exact, more }) => {
    const note = `${more ? "over " : exact ? "" : "about "}${count(keys, "key")} · ${size(bytes)}`;
    return entry({ bucket }, bucket === chosen, bucket, note);
  };
  const open = submitted((bucket) => (location.hash = address({ bucket: bucket.trim() })));
  return card(
    "Buckets",
    refreshButton("buckets", () => (buckets = undefined)),
    h(
      "form.row",
      { onsubmit: open },
      h("input", { "aria-label": "Bucket", placeholder: "Bucket" }),
      h("button", {}, "Open"),
    ),
    buckets.view(entryView, "No bucket has keys yet. Write one: `meridian put users/42 Ada`"),
  );
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {string} chosen
 */
function keysView(bucket, prefix, chosen) {
  if (!bucket) return card("Keys", null, h("p.empty", {}, "Choose a bucket."));
  const path = `v1/kv/${bucket}?limit=${PAGE_SIZE}${prefix && `&prefix64=${toKey64(prefix)}`}`;
  if (keys?.path !== path) keys = new Listing(path, "keys");
  const entryView = (/** @type {Key} */ { key = "", key64 = toKey64(key), type, bytes }) =>
    entry(
      { bucket, prefix, key64 },
      key64 === chosen,
      keyText(key64),
      bytes === undefined ? type : `${type} · ${size(bytes)}`,
    );
  const find = submitted((prefix) => (location.hash = address({ bucket, prefix })));
  const input = h("input", { "aria-label": "Prefix", placeholder: "Keys that begin with…", value: prefix });
  return card(
    `Keys in ${bucket}`,
    refreshButton("keys", () => (keys = undefined)),
    h("form.row", { onsubmit: find }, input, h("button", {}, "Find")),
    keys.view(entryView, prefix ? "No key begins with this." : "This bucket has no keys."),
  );
}

/**
 * @param {string} bucket
 * @param {string} key64
 */
function keyView(bucket, key64) {
  if (!bucket || !key64)
    return card("Replicas", null, h("p.empty", {}, "Choose a key to see what each replica holds."));
  const target = `${bucket}?key64=${key64}`;
  const content = bucket.startsWith("strong.") ? strongView(target) : replicasView(target);
  return card(
    "Replicas",
    null,
    h("p.key-name", {}, h("span.note", {}, `${bucket}/`), h("bdi", {}, keyText(key64))),
    content,
  );
}

/**
 * @param {Record<string, string>} place
 * @param {boolean} isChosen
 * @param {string} name
 * @param {string} note
 */
function entry(place, isChosen, name, note) {
  return h(
    "a",
    { href: address(place), "aria-current": isChosen && "true" },
    h("bdi", {}, name),
    h("span.note", {}, note),
  );
}

/**
 * @param {string} name
 * @param {() => void} forget
 */
function refreshButton(name, forget) {
  const onclick = () => {
    forget();
    redraw();
  };
  return h("button", { onclick, "aria-label": `Refresh the ${name}` }, "Refresh");
}

/** @param {Record<string, string>} place */
function address(place) {
  return `#keys?${new URLSearchParams(Object.entries(place).filter(([, value]) => value))}`;
}
