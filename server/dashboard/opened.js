// The key that is open on the page: its reads, its pages and its writes.

import { caught, send } from "./api.js";
import { redraw } from "./dom.js";
import { object } from "./json.js";
import { change } from "./writes.js";

/**
 * The answer to a read.
 * @typedef {object} Reading
 * @property {string} type The type of the key, or of the field that is open.
 * @property {boolean} isPage
 * @property {Uint8Array<ArrayBuffer>} bytes
 * @property {Headers} headers
 */
/**
 * An edit that has begun. It keeps the value from which it began, whatever is read later.
 * @typedef {object} Draft
 * @property {string} name The name of its form.
 * @property {import("./dom.js").View[]} inputs
 * @property {(filled: import("./forms.js").Filled) => Promise<unknown>} save
 */

export const PAGE_SIZE = 50;
const PAGED_TYPES = ["set", "sorted", "list", "stream", "map"];

export class OpenedKey {
  /** The type of the whole key. */
  type = "";
  /** @type {string[]} The field that is open, in a map or a large document. */
  path = [];
  /** @type {string[]} The cursors of the pages after the first, up to the one that is shown. */
  cursors = [];
  /** @type {Reading | undefined} */
  reading;
  /** @type {number | undefined} The time of expiry, by the browser's clock. */
  expiresMs;
  /** @type {import("./api.js").ApiError | undefined} */
  readError;
  /** @type {Error | undefined} */
  writeError;
  /** @type {Draft | undefined} */
  draft;
  isSaved = false;
  /** The digests of the replicas when the key was last read. */
  digests = "";
  /** Number of reads that have begun. Only the answer to the last one counts. */
  #reads = 0;

  /**
   * @param {string} target The bucket and the key, like `users?key64=NDI`.
   * @param {(isDeleted: boolean) => void} changed Runs after each write.
   */
  constructor(target, changed) {
    this.target = target;
    this.changed = changed;
    this.isStrong = target.startsWith("strong.");
    this.read();
  }

  /** Reads the page that is shown. */
  async read() {
    const number = ++this.#reads;
    const answer = await this.#fetch().catch(caught);
    if (number !== this.#reads) return;
    if (answer instanceof Error) {
      this.readError = answer;
      this.reading = undefined;
    } else {
      const leftMs = answer.headers.get("meridian-expires-in");
      this.expiresMs = leftMs === null ? undefined : Date.now() + Number(leftMs);
      this.readError = undefined;
      this.reading = answer;
      if (!this.path.length) this.type = answer.type;
    }
    redraw();
  }

  /**
   * Shows another field or another page.
   * @param {string[]} path
   * @param {string[]} [cursors]
   */
  go(path, cursors = []) {
    Object.assign(this, { path, cursors, reading: undefined, readError: undefined });
    this.edit(undefined);
    this.read();
  }

  /** @param {Draft | undefined} draft */
  edit(draft) {
    Object.assign(this, { draft, writeError: undefined, isSaved: false });
    redraw();
    // The button that was pressed may have stood far below.
    if (draft) /** @type {HTMLElement | null} */ (document.querySelector(".editor form [name]"))?.focus();
    else reveal(".editor .facts");
  }

  /**
   * Makes a change, and reads the key again.
   * @param {() => Promise<unknown>} request
   * @param {() => void} [done] Runs if the change was made.
   */
  write(request, done) {
    Object.assign(this, { writeError: undefined, isSaved: false });
    change(request, async (error) => {
      await this.read();
      Object.assign(this, { writeError: error, isSaved: !error });
      if (!error) done?.();
      this.changed(this.readError?.code === "key_not_found");
      redraw();
      if (error) reveal(".editor .failure");
    });
  }

  /**
   * Sends an operation for the open field, unless the operation names another path.
   * @param {import("./operations.js").Operation} operation
   * @param {Record<string, string>} [headers]
   */
  post(operation, headers) {
    const path = this.path.length ? JSON.stringify(this.path) : undefined;
    return this.send("POST", { body: object({ path, ...operation }), headers });
  }

  /**
   * Sends a write. It names the type, so that it fails if the key has become another one.
   * @param {string} method
   * @param {import("./api.js").Options} options
   * @param {string} [query]
   */
  send(method, options, query = "") {
    const type = this.type && this.readError?.code !== "type_conflict" ? `&type=${this.type}` : "";
    return send(`v1/kv/${this.target}${type}${query}${timeout(this.target)}`, { method, ...options });
  }

  /** @returns {Promise<Reading>} */
  async #fetch() {
    const pointer = this.path.map((name) => `/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`).join("");
    const place = `v1/kv/${this.target}${pointer && `&path=${encodeURIComponent(pointer)}`}`;
    const cursor = this.cursors.at(-1);
    const read = async (/** @type {boolean} */ isPage, order = "") => {
      const page = `&limit=${PAGE_SIZE}&skip_large=true${order}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`;
      const { headers, bytes } = await send(place + (isPage ? page : timeout(this.target)));
      return { type: headers.get("meridian-type") ?? "register", isPage, bytes, headers };
    };
    // Only the answer tells the type, and only some types have pages.
    const known = this.path.length ? this.reading?.type : this.type;
    const expectsPage = cursor !== undefined || PAGED_TYPES.includes(known ?? "");
    const order = (/** @type {string | undefined} */ type) => (type === "sorted" ? "&order=desc" : "");
    const first = await read(expectsPage, order(known)).catch((error) => {
      if (!["page_required", "wrong_type"].includes(caught(error).code)) throw error;
      return read(!expectsPage);
    });
    const isRight = first.isPage ? order(first.type) === order(known) : !PAGED_TYPES.includes(first.type);
    return isRight ? first : read(true, order(first.type));
  }
}

/** @param {string} selector */
function reveal(selector) {
  document.querySelector(selector)?.scrollIntoView({ block: "nearest" });
}

/**
 * Returns the parameter that lets a request for a strong key outlast an election.
 * @param {string} target
 */
export function timeout(target) {
  return target.startsWith("strong.") ? "&timeout=8s" : "";
}
