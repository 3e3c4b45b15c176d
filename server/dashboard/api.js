// Requests to the HTTP API, and the token that they carry.

const TOKEN_ITEM = "meridian-token";
/** Maximum time for a request, unless it names another. */
const TIME_MS_MAX = 10_000;
/** Pause after a 429. Each refusal is a line in the audit log. */
const RATE_PAUSE_MS = 10_000;

/** A request that was refused. The status is 0 if there was no answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {string} [code] The code of the API's error.
   */
  constructor(status, message, code = "") {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/**
 * Returns the error for input that the page refuses by itself.
 * @param {string} message
 */
export function invalid(message) {
  return new ApiError(400, message);
}

export const access = {
  token: storage()?.getItem(TOKEN_ITEM) ?? "",
  /** @type {Error | undefined} The reason for which the token is not accepted. */
  refusal: undefined,
};

/** Returns true if nothing can be shown until the user enters a token. */
export function needsToken() {
  return access.refusal !== undefined || ("requireToken" in document.body.dataset && !access.token);
}

/**
 * Keeps a token for this tab, or forgets it. Reloads the page, so that nothing stays which the
 * former token has read.
 * @param {string} token
 */
export function useToken(token) {
  const kept = storage();
  if (!/^[!-~]*$/.test(token)) {
    access.refusal = new Error("This is not a token: a token has no spaces and only ASCII characters.");
  } else if (!kept) {
    access.refusal = new Error("The browser does not let this page keep a token: allow site data for it.");
  } else {
    if (token) kept.setItem(TOKEN_ITEM, token);
    else kept.removeItem(TOKEN_ITEM);
    location.reload();
  }
}

/**
 * @typedef {object} Options
 * @property {string} [base]
 * @property {string} [method]
 * @property {string | Uint8Array<ArrayBuffer>} [body]
 * @property {Record<string, string>} [headers]
 * @property {number} [timeMs]
 */

/**
 * Sends a request to the page's node, or to the one at `base`. Throws an `ApiError`.
 * @param {string} path A path without the first `/`, because a proxy may add a prefix.
 * @param {Options} [options]
 * @returns {Promise<{headers: Headers, bytes: Uint8Array<ArrayBuffer>}>}
 */
export async function send(path, { base = "", method = "GET", body, headers, timeMs = TIME_MS_MAX } = {}) {
  const signal = AbortSignal.timeout(timeMs);
  let answer;
  let bytes;
  try {
    answer = await fetch(base + path, {
      method,
      body,
      headers: access.token ? { ...headers, authorization: `Bearer ${access.token}` } : headers,
      signal,
      cache: "no-store",
      redirect: "error",
    });
    bytes = new Uint8Array(await answer.arrayBuffer());
  } catch {
    throw new ApiError(0, "The node does not answer.");
  }
  if (answer.ok) return { headers: answer.headers, bytes };
  // Only a proxy sends errors of another type.
  const isProblem = answer.headers.get("content-type") === "application/problem+json";
  const error = isProblem
    ? refusal(answer.status, parse(bytes))
    : new ApiError(
        answer.status >= 502 ? 0 : answer.status,
        `The proxy answers with the status ${answer.status}.`,
      );
  if (error.status === 401 && !base) {
    access.refusal = error;
    storage()?.removeItem(TOKEN_ITEM);
  }
  throw error;
}

/**
 * Like `send`, for an answer in JSON.
 * @param {string} path
 * @param {Options & {exact?: boolean}} [options] With `exact`, a number that JavaScript would
 *   change becomes an object, which `JSON.stringify` prints with the original digits.
 * @returns {Promise<any>}
 */
export async function get(path, options = {}) {
  return parse((await send(path, options)).bytes, options.exact ? keepDigits : undefined);
}

/**
 * Returns the error that a `catch` has caught, and throws all that are not from a request.
 * @param {unknown} error
 */
export function caught(error) {
  if (error instanceof ApiError) return error;
  throw error;
}

/**
 * Returns the pause before a request is repeated, or null if it would only be refused again.
 * @param {ApiError | undefined} error
 * @param {number} usualMs
 */
export function pauseAfter(error, usualMs) {
  if (error?.status === 429) return RATE_PAUSE_MS;
  return access.refusal || (error && error.status >= 400 && error.status < 500) ? null : usualMs;
}

/**
 * @param {Uint8Array} bytes
 * @param {typeof keepDigits} [reviver]
 */
function parse(bytes, reviver) {
  try {
    return JSON.parse(new TextDecoder().decode(bytes), reviver);
  } catch {
    throw new ApiError(0, "The answer is not from a Meridian node.");
  }
}

/**
 * @param {string} _name
 * @param {unknown} value
 * @param {{source?: string}} [context] Older browsers pass none, and round the number.
 * @returns {unknown}
 */
function keepDigits(_name, value, context) {
  const isChanged = typeof value === "number" && context?.source && context.source !== String(value);
  return isChanged ? Reflect.get(JSON, "rawJSON")(context.source) : value;
}

/**
 * @param {number} status
 * @param {{title: string, detail: string, code: string}} problem
 */
function refusal(status, { title, detail, code }) {
  const hasTitle = detail.toLowerCase().startsWith(title.toLowerCase());
  return new ApiError(status, hasTitle ? detail : `${title}: ${detail}`, code);
}

/** Returns the storage of this tab, unless the browser blocks it. */
function storage() {
  try {
    return sessionStorage;
  } catch {
    return undefined;
  }
}
