// The frame of the dashboard: its header, the form for a token, and the choice of the page.

import { access, needsToken, useToken } from "./api.js";
import { card, failure, h, mount, redraw, repeat, sentence, submitted } from "./dom.js";
import { faults, findNodes } from "./faults.js";
import { pollLoad } from "./history.js";
import { keysPage } from "./keys.js";
import { overview, verdict } from "./overview.js";
import { pollStatus, status } from "./status.js";

addEventListener("hashchange", () => {
  redraw();
  // A narrow window shows one pane at a time, and the new one begins at the top.
  if (matchMedia("(max-width: 1000px)").matches) scrollTo(0, 0);
});
mount(view);
if (needsToken()) {
  document.querySelector("input")?.focus();
} else {
  repeat(pollStatus);
  repeat(pollLoad);
  if (faults.isEnabled) repeat(findNodes);
}

function view() {
  const [page, ...query] = location.hash.split("?");
  const isKeys = page === "#keys";
  const cluster = needsToken() ? undefined : status.cluster;
  const state = cluster && verdict(cluster);
  document.title = [state?.text, "Meridian"].filter(Boolean).join(" · ");
  const tab = (/** @type {string} */ href, /** @type {string} */ text, /** @type {boolean} */ isShown) =>
    h("a", { href, "aria-current": isShown && "page" }, text);
  const header = h(
    "header",
    {},
    h("span.brand", {}, h("img", { src: "dashboard/icon.svg", alt: "" }), "Meridian"),
    !needsToken() && h("nav", {}, tab("#", "Overview", !isKeys), tab("#keys", "Keys", isKeys)),
    h(
      "div.row",
      {},
      isKeys && state && h("a.dot", { class: state.tone, href: "#" }, state.text),
      cluster && h("span.note", {}, `Seen from ${cluster.node}`),
      !needsToken() && access.token && h("button", { onclick: () => useToken("") }, "Forget token"),
    ),
  );
  if (needsToken()) return [header, h("main.narrow", {}, tokenView())];
  return [header, h("main", {}, isKeys ? keysPage(new URLSearchParams(query.join("?"))) : overview())];
}

function tokenView() {
  const onsubmit = submitted((token) => {
    useToken(token.trim());
    redraw();
  });
  const input = h("input", {
    type: "password",
    "aria-label": "Token",
    placeholder: "mdn_…",
    required: true,
    autocomplete: "off",
  });
  const isPlain = !isSecureContext && "This connection has no TLS: others on the network can read the token.";
  return card(
    "This node needs a token",
    null,
    h(
      "p",
      {},
      sentence(
        "The overview needs the right `monitor`, keys need `read`, and edits need `write`. To create a token, run this at a node:",
      ),
    ),
    h("pre", {}, "meridian token create dashboard --allow monitor,read,write --ttl 1d --data-dir DIR"),
    h("form.row", { onsubmit }, input, h("button.primary", {}, "Open")),
    failure(access.refusal),
    h("p.note", {}, "The token stays in this tab until you close it. ", isPlain),
  );
}
