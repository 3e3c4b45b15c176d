// A shopping cart that accepts changes at every node, as a document that other programs can read.
//
//   const cart = new ShoppingCart(client, "carts", user, { session: new Session(tokenFromCookie) });
//   await cart.add("tea", 2);
//   const bought = await cart.articles();
//   await cart.checkOut(bought); // then put cart.session.token in the cookie

import { Buffer } from "node:buffer";
import { Session, duration, encode, except, keyTarget } from "./client.mjs";
import { update } from "./document.mjs";

/** @typedef {{sku: string, qty: number}} Item */

/**
 * A document like `{"items":[{"sku":"tea","qty":2}]}`. An article can have several items. The cart
 * expires `ttl` milliseconds after its last change.
 */
export class ShoppingCart {
  /**
   * @param {import("./client.mjs").Client} client
   * @param {string} bucket
   * @param {string} user
   */
  constructor(client, bucket, user, { session = new Session(), ttl = 30 * 86_400_000 } = {}) {
    this.client = client;
    this.bucket = bucket;
    this.user = user;
    this.session = session;
    this.ttl = duration(ttl);
  }

  /**
   * Adds pieces of an article.
   * @param {string} sku
   * @returns {Promise<void>}
   */
  async add(sku, qty = 1) {
    checkQuantity(qty);
    // An increment of an older item would be lost if another region checks that item out.
    const push = { op: "push", type: "json", path: ["items"], value: { sku, qty } };
    await this.#write(this.session, Buffer.from(encode(push)));
  }

  /**
   * Changes the number of pieces of an article, if it is in the cart. Of two concurrent changes, the
   * later one wins. Pieces that were added meanwhile stay.
   * @param {string} sku
   * @param {number} qty
   * @returns {Promise<void>}
   */
  async setQuantity(sku, qty) {
    checkQuantity(qty);
    await this.#update((items) => {
      const first = items.find((item) => item.sku === sku);
      const kept = items.filter((item) => item === first || item.sku !== sku);
      return kept.map((item) => (item === first ? { ...item, qty } : item));
    });
  }

  /**
   * Removes all pieces of an article.
   * @param {string} sku
   * @returns {Promise<void>}
   */
  async remove(sku) {
    await this.#update((items) => items.filter((item) => item.sku !== sku));
  }

  /** @returns {Promise<Map<string, number>>} The number of pieces of each article. */
  async articles() {
    const counts = new Map();
    for (const { sku, qty } of (await this.#read(this.session)) ?? []) {
      counts.set(sku, (counts.get(sku) ?? 0) + qty);
    }
    return counts;
  }

  /**
   * Subtracts what was bought. Whatever the user has added meanwhile stays.
   * @param {Map<string, number>} bought
   * @returns {Promise<void>}
   */
  async checkOut(bought) {
    await this.#update((items) => {
      const left = new Map(bought);
      return items.flatMap((item) => {
        const taken = Math.min(item.qty, left.get(item.sku) ?? 0);
        left.set(item.sku, (left.get(item.sku) ?? 0) - taken);
        return taken < item.qty ? [{ ...item, qty: item.qty - taken }] : [];
      });
    });
  }

  /**
   * @param {(items: Item[]) => Item[]} change
   * @returns {Promise<void>}
   */
  async #update(change) {
    const requests = { read: this.#read.bind(this), write: this.#write.bind(this) };
    const place = { path: ["items"], id: "sku", session: this.session, ...requests };
    await update(this.client, place, (items) => items && change(items));
  }

  /**
   * @param {Session | undefined} session
   * @returns {Promise<Item[] | undefined>}
   */
  async #read(session) {
    const target = keyTarget(this.bucket, this.user, { type: "json", path: "/items" });
    const sent = this.client.requestIn(session, "GET", target);
    return (await sent.catch(except("key_not_found")).catch(except("field_not_found")))?.value();
  }

  /**
   * @param {Session | undefined} session
   * @param {Uint8Array} bytes
   * @returns {Promise<void>}
   */
  async #write(session, bytes) {
    const target = keyTarget(this.bucket, this.user, { ttl: this.ttl });
    const headers = { "content-type": "application/json" };
    await this.client.requestIn(session, "POST", target, { bytes, headers });
  }
}

/** @param {number} qty */
function checkQuantity(qty) {
  if (!Number.isSafeInteger(qty) || qty < 1) {
    throw new TypeError(`invalid quantity ${qty}: use an integer above 0`);
  }
}
