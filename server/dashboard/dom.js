// Draws the page. Views return descriptions of elements, and `redraw` changes only what differs, so
// that focus, selection and typed text stay. Strings become text nodes: nothing parses HTML.

/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => unknown)>} Attributes */
/** @typedef {{tag: string, attributes: Attributes, children: (View | string)[]}} View */
/** @typedef {View | string | false | null | undefined} Child */

const SVG_TAGS = new Set(["svg", "line", "path"]);
/** @type {WeakMap<Node, View>} */
const drawn = new WeakMap();
/** @type {() => Child[]} */
let page = () => [];

/**
 * Describes an element. An element whose attribute `key` changes is replaced.
 * @param {string} selector A tag and its classes, like `p.note`.
 * @param {Attributes} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {View}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const names = [...classes, attributes.class].filter(Boolean).join(" ");
  return {
    tag,
    attributes: { ...attributes, class: names || undefined },
    // An absent child keeps its place, so that those after it keep their elements.
    children: children.flat().map((child) => child || ""),
  };
}

/**
 * Sets the view of the page's body, and draws it.
 * @param {() => Child[]} view
 */
export function mount(view) {
  page = view;
  redraw();
}

/** Draws the present state. */
export function redraw() {
  patchChildren(document.body, h("body", {}, page()).children);
}

/**
 * Runs `step` and redraws, again and again while the page is visible.
 * @param {() => Promise<number | null>} step Returns the pause after it in ms, or null to end.
 */
export async function repeat(step) {
  for (;;) {
    while (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
    const pauseMs = await step();
    redraw();
    if (pauseMs === null) return;
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/**
 * Returns a handler for a form that has one input.
 * @param {(text: string, input: HTMLInputElement) => unknown} use
 * @returns {(event: SubmitEvent) => void}
 */
export function submitted(use) {
  return (event) => {
    event.preventDefault();
    const input = /** @type {HTMLInputElement} */ (
      /** @type {Element} */ (event.target).querySelector("input")
    );
    use(input.value, input);
  };
}

/**
 * Describes a card with a heading.
 * @param {string} title
 * @param {Child} aside Stands opposite the heading.
 * @param {...(Child | Child[])} children
 */
export function card(title, aside, ...children) {
  const head = h("div.card-head", {}, h("h2", {}, title), aside);
  return h("section.card", { "aria-label": title, key: title }, head, ...children);
}

/**
 * Describes a sentence of the API, in which commands stand between backticks.
 * @param {string} text
 * @returns {Child[]}
 */
export function sentence(text) {
  return text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/**
 * Describes a failed request, if there is one.
 * @param {Error | undefined} error
 * @returns {Child}
 */
export function failure(error) {
  return error && h("p.failure", { role: "alert" }, sentence(error.message));
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function patchChildren(parent, views) {
  views.forEach((view, index) => {
    const old = parent.childNodes[index];
    const node = old && fits(old, view) ? old : create(view);
    if (typeof view !== "string") patch(/** @type {HTMLElement} */ (node), view);
    else if (node.nodeValue !== view) node.nodeValue = view;
    if (!old) parent.append(node);
    else if (node !== old) old.replaceWith(node);
  });
  while (parent.childNodes.length > views.length) parent.lastChild?.remove();
}

/**
 * @param {Node} node
 * @param {View | string} view
 */
function fits(node, view) {
  if (typeof view === "string") return node instanceof Text;
  const old = drawn.get(node);
  return old?.tag === view.tag && old.attributes.key === view.attributes.key;
}

/** @param {View | string} view */
function create(view) {
  if (typeof view === "string") return document.createTextNode(view);
  if (SVG_TAGS.has(view.tag)) return document.createElementNS("http://www.w3.org/2000/svg", view.tag);
  return document.createElement(view.tag);
}

/**
 * @param {HTMLElement} element
 * @param {View} view
 */
function patch(element, view) {
  const old = drawn.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...old, ...view.attributes })) {
    const value = view.attributes[name];
    if (value === old[name] || name === "key") continue;
    if (name.startsWith("on")) Reflect.set(element, name, value ?? null);
    // The page's policy forbids the attribute `style`, but not this.
    else if (name === "style") element.style.cssText = String(value ?? "");
    else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
    // An input that the user has touched ignores these two attributes.
    if (name === "value" && element instanceof HTMLInputElement) element.value = String(value ?? "");
    if (name === "selected" && value && element instanceof HTMLOptionElement) element.selected = true;
  }
  drawn.set(element, view);
  patchChildren(element, view.children);
}
