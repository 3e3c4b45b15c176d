// One page of a collection, as a table whose rows can be edited and removed.

import { h } from "./dom.js";
import { count, fromBase64 } from "./format.js";
import { contentMembers, editable, input } from "./forms.js";
import { isJsonType, members, parts } from "./json.js";
import { PAGE_SIZE } from "./opened.js";
import { op, score } from "./operations.js";
import { memberText, shortText } from "./values.js";
import { writeButton } from "./writes.js";

/** @typedef {import("./opened.js").OpenedKey} OpenedKey */
/**
 * @typedef {object} Row
 * @property {string} id
 * @property {string[]} cells The first one names the row.
 * @property {import("./operations.js").Operation} removal
 * @property {() => Omit<import("./opened.js").Draft, "name">} [draft]
 * @property {() => void} [open]
 */

/** @type {Record<string, {noun: string, head: string[], rows: typeof setRows}>} */
const TABLES = {
  set: { noun: "member", head: ["Member"], rows: setRows },
  sorted: { noun: "member", head: ["Member", "Score"], rows: sortedRows },
  list: { noun: "item", head: ["Index", "Value"], rows: listRows },
  stream: { noun: "entry", head: ["ID", "Fields"], rows: streamRows },
  map: { noun: "field", head: ["Field", "Value"], rows: fieldRows },
  json: { noun: "field", head: ["Field", "Value"], rows: fieldRows },
};

/**
 * @param {OpenedKey} key
 * @param {import("./opened.js").Reading} reading
 */
export function elementsView(key, { type, bytes }) {
  const page = members(new TextDecoder().decode(bytes));
  const { noun, head, rows } = TABLES[type];
  const views = rows(page, key).map((row) => rowView(key, noun, row));
  const titles = [...head, ""].map((title) =>
    h(title ? "th" : "td", { scope: title ? "col" : undefined }, title),
  );
  const table = h(
    "table.elements",
    { "data-type": type, "aria-label": "Elements" },
    h("thead", {}, h("tr", {}, titles)),
    h("tbody", {}, views),
  );
  return [views.length ? h("div.rows", {}, table) : h("p.absent", {}, "Empty"), pagerView(key, page)];
}

/**
 * @param {OpenedKey} key
 * @param {Map<string, string>} page
 */
function pagerView(key, page) {
  const { path, cursors } = key;
  const next = page.get("next");
  const total = page.has("count") && `${count(Number(page.get("count")), "element")} in all`;
  const hasPages = next !== undefined || cursors.length > 0;
  const button = (/** @type {string} */ text, /** @type {string[] | false} */ to) =>
    hasPages && h("button", { disabled: !to, onclick: () => to && key.go(path, to) }, text);
  return h(
    "div.row.pager",
    {},
    h("span.note", {}, [hasPages && `Page ${cursors.length + 1}`, total].filter(Boolean).join(" · ")),
    button("Previous", cursors.length > 0 && cursors.slice(0, -1)),
    button("Next", next !== undefined && [...cursors, JSON.parse(next)]),
  );
}

/**
 * @param {OpenedKey} key
 * @param {string} noun
 * @param {Row} row
 */
function rowView(key, noun, { id, cells, removal, draft, open }) {
  const name = `${noun} ${cells[0]}`;
  const remove = () => confirm(`Remove the ${name}?`) && key.write(() => key.post(removal));
  const edit = draft && (() => key.edit({ name: `Edit the ${name}`, ...draft() }));
  return h(
    "tr",
    { key: id },
    cells.map((cell) => h("td", {}, h("bdi", {}, cell))),
    h(
      "td.actions",
      {},
      open && h("button.quiet", { onclick: open, "aria-label": `Open the ${name}` }, "Open"),
      edit && writeButton("Edit", { class: "quiet", onclick: edit, "aria-label": `Edit the ${name}` }),
      writeButton("Remove", { class: "quiet danger", onclick: remove, "aria-label": `Remove the ${name}` }),
    ),
  );
}

/** @type {(page: Map<string, string>, key: OpenedKey) => Row[]} */
function setRows(page) {
  return parts(page.get("members") ?? "").map((member) => ({
    id: member,
    cells: [memberText(JSON.parse(member))],
    removal: op("remove", { members: `[${member}]` }),
  }));
}

/** @type {typeof setRows} */
function sortedRows(page, key) {
  return parts(page.get("members") ?? "").map((json) => {
    const { member, score: value } = JSON.parse(json);
    return {
      id: member,
      cells: [memberText(member), `${value}`],
      removal: op("remove", { member: JSON.stringify(member) }),
      draft: () => ({
        inputs: [input("Score", { value: `${value}` })],
        save: (filled) => key.post(score(member, filled("Score"))),
      }),
    };
  });
}

/** @type {typeof setRows} */
function listRows(page, key) {
  return parts(page.get("items") ?? "").map((json, at) => {
    const item = members(json);
    const id = item.get("id") ?? "";
    const contentType = JSON.parse(item.get("content_type") ?? '"application/json"');
    const value = item.get("value") ?? "";
    const bytes = isJsonType(contentType) ? new TextEncoder().encode(value) : bytesIn(value);
    const draft = () => {
      const { inputs, read } = editable({ bytes, contentType });
      /** @type {import("./opened.js").Draft["save"]} */
      const save = (filled) => key.post(op("replace", { id, ...contentMembers(read(filled)) }));
      return { inputs, save };
    };
    const index = key.cursors.length * PAGE_SIZE + at;
    return { id, cells: [`${index}`, shortText(bytes)], removal: op("remove", { id }), draft };
  });
}

/** @type {typeof setRows} */
function streamRows(page) {
  return parts(page.get("entries") ?? "").map((json) => {
    const entry = members(json);
    const id = entry.get("id") ?? "";
    const words = parts(entry.get("fields") ?? "").map(
      (word, at) => (at % 2 ? "=" : " ") + shortText(bytesIn(word)),
    );
    return { id, cells: [JSON.parse(id), words.join("").slice(1)], removal: op("remove", { id }) };
  });
}

/** @type {typeof setRows} */
function fieldRows(page, key) {
  const fields = members(page.get("fields") ?? "");
  const skipped = page.get("skipped");
  if (skipped) fields.set(JSON.parse(skipped), "…");
  return [...fields].map(([name, value]) => ({
    id: name,
    cells: [memberText(name), value.startsWith('"') ? shortText(bytesIn(value)) : cut(value)],
    removal: op("remove", { path: JSON.stringify([...key.path, name]) }),
    // A page does not tell the type of a field, so the field is read by itself before an edit.
    open: () => key.go([...key.path, name]),
  }));
}

/** @param {string} json A string, or an object with `base64`. */
function bytesIn(json) {
  const value = JSON.parse(json);
  return typeof value === "string" ? new TextEncoder().encode(value) : fromBase64(value.base64);
}

/** @param {string} text */
function cut(text) {
  return shortText(new TextEncoder().encode(text));
}
