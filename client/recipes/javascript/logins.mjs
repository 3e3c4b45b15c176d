// A session store with logout.
//
//   const logins = new Logins(client, "logins");
//   const cookie = await logins.logIn({ user: "ada" });
//   const user = await logins.prolong(cookie); // for each request; undefined if not logged in
//   await logins.logOut(cookie);

import { createHash, randomBytes } from "node:crypto";
import { Session, duration, except, keyTarget } from "./client.mjs";

/** Logins that end `ttl` milliseconds after their last use. */
export class Logins {
  /**
   * @param {import("./client.mjs").Client} client
   * @param {string} bucket
   */
  constructor(client, bucket, { ttl = 30 * 60_000 } = {}) {
    this.client = client;
    this.bucket = bucket;
    this.ttl = duration(ttl);
  }

  /**
   * Stores a login at a majority of the nodes.
   * @param {{}} user
   * @param {Session} [session]
   * @returns {Promise<string>} The secret for the user's cookie.
   */
  async logIn(user, session) {
    const secret = randomBytes(32).toString("base64url");
    const target = this.#target(secret, { ttl: this.ttl, consistency: "quorum" });
    (await this.client.requestIn(session, "PUT", target, { body: user })).confirmed();
    return secret;
  }

  /**
   * Prolongs a login. Without the session of `logIn`, a node may not know a login of the last
   * moments yet.
   * @param {string} secret
   * @param {Session} [session]
   * @returns {Promise<unknown>} The user, or `undefined`.
   */
  prolong(secret, session) {
    // Not a PUT, which would undo a concurrent logout.
    return this.#user(session, "POST", this.#target(secret), { op: "expire", ttl: this.ttl });
  }

  /**
   * Reads a login. It never misses a logout, and fails without a majority.
   * @param {string} secret
   * @returns {Promise<unknown>} The user, or `undefined`.
   */
  verify(secret) {
    return this.#user(undefined, "GET", this.#target(secret, { consistency: "quorum" }));
  }

  /**
   * Ends a login at a majority of the nodes.
   * @param {string} secret
   * @param {Session} [session]
   * @returns {Promise<void>}
   */
  async logOut(secret, session = new Session()) {
    // A DELETE removes only what its node has, so that node must first have the login.
    const target = this.#target(secret, { consistency: "quorum" });
    await this.#user(session, "GET", target);
    (await this.client.requestIn(session, "DELETE", target)).confirmed();
  }

  /**
   * @param {Session | undefined} session
   * @param {string} method
   * @param {string} target
   * @param {unknown} [body]
   * @returns {Promise<unknown>}
   */
  async #user(session, method, target, body) {
    const sent = this.client.requestIn(session, method, target, { body, repeatable: true });
    return (await sent.catch(except("key_not_found")))?.confirmed().value();
  }

  /**
   * @param {string} secret
   * @param {Record<string, string>} [parameters]
   * @returns {string}
   */
  #target(secret, parameters) {
    // The key is a hash, so a listing or a backup gives nobody a login.
    return keyTarget(this.bucket, createHash("sha256").update(secret).digest("hex"), parameters);
  }
}
