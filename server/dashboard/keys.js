// The page of buckets and keys. Listings cost the cluster work, so they are read only on request.

import { caught, get } from "./api.js";
import { createView } from "./create.js";
import { card, failure, h, redraw, sentence, submitted } from "./dom.js";
import { editorView } from "./editor.js";
import { count, fromBase64, isBucket, keyText, size, toKey64 } from "./format.js";
import { OpenedKey } from "./opened.js";
import { TYPES } from "./operations.js";
import { parsePattern } from "./pattern.js";
import { digestsOf, replicasView, rereadReplicas } from "./replicas.js";
import { forgetCopies, strongView } from "./strong.js";
import { readOnlyView, writes } from "./writes.js";

/** @typedef {{bucket: string, keys: number, bytes: number, exact: boolean, more?: boolean}} Bucket */
/** @typedef {{key?: string, key64?: string, type: string, bytes?: number}} Key */
/** @typedef {{bucket: string, match: string, type: string}} Search */

const PAGE_SIZE = 100;
/** Maximum number of entries on the page. Beyond it the earliest ones are dropped. */
const ENTRIES_MAX = 1000;
/** Number of keys in a page that the browser filters. */
const FILTERED_PAGE_SIZE = 1000;
/** Maximum number of pages that one search reads. Then the user decides whether it goes on. */
const FILTERED_PAGES_MAX = 10;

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
  /** Number of entries that have been read, including those that the filter has dropped. */
  searched = 0;

  /**
   * Reads the first page.
   * @param {string} path A path with a query.
   * @param {string} field The field of the answer that has the entries.
   * @param {(entry: Entry) => boolean} [filter]
   */
  constructor(path, field, filter) {
    this.path = path;
    this.field = field;
    this.filter = filter;
    this.load();
  }

  /** Reads the next page. With a filter, reads on until a page of entries has passed it. */
  async load() {
    if (this.isLoading) return;
    this.isLoading = true;
    try {
      let found = 0;
      for (let pages = 0; pages < FILTERED_PAGES_MAX && found < PAGE_SIZE; pages++) {
        const page = await get(
          this.next ? `${this.path}&cursor=${encodeURIComponent(this.next)}` : this.path,
        );
        const entries = page[this.field].filter(this.filter ?? (() => true));
        found += entries.length;
        this.searched += page[this.field].length;
        this.entries = [...this.entries, ...entries].slice(-ENTRIES_MAX);
        this.next = page.next;
        this.unreachable = [...new Set([...this.unreachable, ...(page.unreachable ?? [])])];
        if (!this.next || !this.filter) break;
      }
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
      this.filter && this.next && h("p.note", {}, `Searched the first ${count(this.searched, "key")}.`),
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
/** The search that `keys` answers, as an address. */
let listed = "";
/** @type {OpenedKey | undefined} */
let opened;

/** @param {URLSearchParams} place The bucket, the search and the key that the address names. */
export function keysPage(place) {
  const bucket = place.get("bucket") ?? "";
  const search = { bucket, match: place.get("match") ?? "", type: place.get("type") ?? "" };
  const key64 = place.get("key64") ?? "";
  // Neither can then change the path of a request.
  if ((bucket && !isBucket(bucket)) || !/^([\w-]{4})*([\w-]{2,3})?$/.test(key64)) {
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
  const isNew = place.has("new") && writes.areAllowed;
  const hasKey = isNew || (bucket && key64);
  // A narrow window shows only the last pane that has something to show.
  const panes = h(
    "div.browser",
    { "data-pane": hasKey ? "key" : bucket ? "keys" : "buckets" },
    h("div.pane.buckets", {}, bucketsView(bucket)),
    h("div.pane.keys", {}, h("a.back", { href: "#keys" }, "‹ All buckets"), keysView(search, key64)),
    h(
      "div.pane.key",
      {},
      h("a.back", { href: address(search) }, bucket ? `‹ Keys in ${bucket}` : "‹ All buckets"),
      isNew ? createView(bucket, showCreated) : keyView(bucket, key64),
    ),
  );
  return [readOnlyView(), panes];
}

/**
 * @param {string} bucket
 * @param {string} key64
 */
function showCreated(bucket, key64) {
  location.hash = address({ bucket, key64 });
  forgetListings();
}

function forgetListings() {
  buckets = undefined;
  keys = undefined;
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
    h(
      "div.row",
      {},
      !chosen && newLink({}),
      refreshButton("buckets", () => (buckets = undefined)),
    ),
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
 * @param {Search} search
 * @param {string} chosen
 */
function keysView(search, chosen) {
  const { bucket, match, type } = search;
  if (!bucket) return card("Keys", null, h("p.empty", {}, "Choose a bucket."));
  if (!keys || listed !== address(search)) keys = listKeys(search);
  listed = address(search);
  const entryView = (/** @type {Key} */ { key = "", key64 = toKey64(key), type, bytes }) =>
    entry(
      { ...search, key64 },
      key64 === chosen,
      keyText(key64),
      bytes === undefined ? type : `${type} · ${size(bytes)}`,
    );
  const find = (/** @type {Event} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget));
    location.hash = address({ bucket, match: `${form.get("match")}`, type: `${form.get("type")}` });
  };
  const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => event.target.form?.requestSubmit();
  const types = ["", ...TYPES].map((value) =>
    h("option", { value, selected: value === type }, value || "All types"),
  );
  const inputs = [
    h("input", {
      name: "match",
      "aria-label": "Pattern",
      placeholder: "user:*",
      autocapitalize: "off",
      value: match,
    }),
    h("select", { name: "type", "aria-label": "Type of the keys", onchange }, types),
  ];
  return card(
    `Keys in ${bucket}`,
    h(
      "div.row",
      {},
      newLink(search),
      refreshButton("keys", () => (keys = undefined)),
    ),
    h("form.row", { onsubmit: find }, inputs, h("button", {}, "Find")),
    keys.view(entryView, match || type ? "No key matches." : "This bucket has no keys."),
  );
}

/**
 * Begins a search. The node knows only prefixes, so the browser tests the rest.
 * @param {Search} search
 * @returns {Listing<Key>}
 */
function listKeys({ bucket, match, type }) {
  const { prefix, matches } = parsePattern(match);
  const path = (/** @type {number} */ limit) =>
    `v1/kv/${bucket}?limit=${limit}${prefix && `&prefix64=${toKey64(prefix)}`}`;
  if (!matches && !type) return new Listing(path(PAGE_SIZE), "keys");
  return new Listing(path(FILTERED_PAGE_SIZE), "keys", (/** @type {Key} */ found) => {
    const name = found.key ?? new TextDecoder().decode(fromBase64(found.key64 ?? ""));
    return (!type || found.type === type) && (!matches || matches(name));
  });
}

/**
 * @param {string} bucket
 * @param {string} key64
 */
function keyView(bucket, key64) {
  if (!bucket || !key64) return [card("Value", null, h("p.empty", {}, "Choose a key to see its value."))];
  const target = `${bucket}?key64=${key64}`;
  if (opened?.target !== target || !document.querySelector(".editor"))
    opened = new OpenedKey(target, showChanged);
  // A read counts as load, so only a changed key is read again.
  const digests = digestsOf(target);
  if (digests !== opened.digests && !writes.isBusy) {
    opened.digests = digests;
    opened.read();
  }
  return [
    editorView(opened, bucket, keyText(key64)),
    card("Replicas", null, opened.isStrong ? strongView(target) : replicasView(target)),
  ];
}

/** @param {boolean} isDeleted */
function showChanged(isDeleted) {
  if (isDeleted) forgetListings();
  forgetCopies();
  rereadReplicas();
}

/** @param {Record<string, string>} place */
function newLink(place) {
  return writes.areAllowed && h("a.button", { href: address({ ...place, new: "key" }) }, "New key");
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
