// A shopping cart that accepts changes at every node.
//
//   const cart = new Cart(client, "carts", user, { session: new Session(tokenFromCookie) });
//   await cart.add("tea", 2);
//   const bought = await cart.articles();
//   await cart.checkOut(bought); // then put cart.session.token in the cookie

import { Session, duration, except, keyTarget } from "./client.mjs";

/** A counter for each article. The cart expires `ttl` milliseconds after its last change. */
export class Cart {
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
   * @param {string} article
   * @returns {Promise<void>}
   */
  async add(article, count = 1) {
    const increment = { path: [article], op: "increment", by: count };
    // A checkout and a removal of the same pieces leave a debt, which must not take these.
    if (((await this.#change([increment])).get(article) ?? count) < count && count > 0) {
      await this.#change([{ path: [article], op: "remove" }, increment]);
    }
  }

  /**
   * Removes all pieces of an article.
   * @param {string} article
   * @returns {Promise<void>}
   */
  async remove(article) {
    await this.#change([{ path: [article], op: "remove" }]);
  }

  /** @returns {Promise<Map<string, number>>} The number of pieces of each article. */
  async articles() {
    const sent = this.client.requestIn(this.session, "GET", keyTarget(this.bucket, this.user));
    /** @type {Record<string, number>} */
    const counts = (await sent.catch(except("key_not_found")))?.value() ?? {};
    return new Map(Object.entries(counts).filter(([, count]) => count > 0));
  }

  /**
   * Subtracts what was bought. Whatever the user has added meanwhile stays.
   * @param {Map<string, number>} bought
   * @returns {Promise<void>}
   */
  async checkOut(bought) {
    const ops = [...(await this.articles())]
      .map(([name, count]) => ({ name, count: Math.min(count, bought.get(name) ?? 0) }))
      .filter(({ count }) => count > 0)
      .map(({ name, count }) => ({ path: [name], op: "increment", by: -count }));
    await this.#change(ops);
  }

  /**
   * @param {object[]} ops
   * @returns {Promise<Map<string, number>>} The counts afterwards, including those below 1.
   */
  async #change(ops) {
    if (ops.length === 0) return new Map();
    const target = keyTarget(this.bucket, this.user, { ttl: this.ttl });
    const options = { body: { ops }, headers: { prefer: "return=representation" } };
    const answer = await this.client.requestIn(this.session, "POST", target, options);
    return new Map(answer.headers.has("preference-applied") ? Object.entries(answer.value()) : []);
  }
}
