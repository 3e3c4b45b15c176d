// The copies of one strong key that the page can reach. They are read only on request, because each
// read counts in the plots.

import { caught, send } from "./api.js";
import { failure, h, redraw } from "./dom.js";
import { faults } from "./faults.js";
import { bytesView } from "./values.js";

/** @typedef {{title: string, content: import("./dom.js").Child[]}} Copy */

/** @type {{target: string, copies: Copy[]} | undefined} */
let shown;

/** @param {string} target The bucket and the key, like `strong.app?key64=NDI`. */
export function strongView(target) {
  if (shown?.target !== target || !document.querySelector(".strong")) shown = read(target);
  const onclick = () => {
    shown = read(target);
    redraw();
  };
  const copies = shown.copies.map(({ title, content }) =>
    h("section.copy-card", { "aria-label": title }, h("h3", {}, title), h("div.content", {}, content)),
  );
  return h(
    "div.strong",
    {},
    h(
      "p.row",
      {},
      h("span.note", {}, "A strong key never diverges, but a node's copy may be old."),
      h("button", { onclick }, "Read again"),
    ),
    h("div.copies", {}, copies),
  );
}

/** Makes the next view read the copies again. */
export function forgetCopies() {
  shown = undefined;
}

/** @param {string} target */
function read(target) {
  const path = `v1/kv/${target}`;
  const nodes = faults.bases.size ? [...faults.bases] : [["the nearest data node", ""]];
  const copies = nodes.map(([name, base]) => copy(`Copy at ${name}`, `${path}&stale=true`, base));
  return { target, copies };
}

/**
 * Returns a copy whose content arrives later.
 * @param {string} title
 * @param {string} path
 * @param {string} base
 */
function copy(title, path, base) {
  /** @type {Copy} */
  const copy = { title, content: [h("p.absent", {}, "Reading…")] };
  const fill = async () => {
    try {
      const { headers, bytes } = await send(path, { base });
      const revision = h("p.note", {}, `Changed in revision ${headers.get("etag")?.replace(/\D/g, "")}`);
      copy.content = [
        ...bytesView(bytes, { content_type: headers.get("content-type") ?? "", bytes: bytes.length }),
        revision,
      ];
    } catch (error) {
      copy.content = [caught(error).status === 404 ? h("p.absent", {}, "No value") : failure(caught(error))];
    }
    redraw();
  };
  fill();
  return copy;
}
