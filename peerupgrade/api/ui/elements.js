// Makes and patches the elements of the live page, and formats values for them. Texts from the
// cluster are only ever inserted as text, never as HTML.

const byId = (id) => document.getElementById(id);

/** Make an element: h("p", {class: "dim"}, "text", anotherElement). Empty children are left out. */
function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (typeof value === "function") element[`on${name}`] = value;
    else if (value !== null && value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== ""));
  return element;
}

/** What a node of the document stands for. An element with `data-key` is never reused for anything else. */
const identity = (node) => `${node.nodeName} ${node.id ?? ""} ${node.dataset?.key ?? ""}`;

/**
 * Make a part of the page equal to a freshly drawn one, so that focus, selection and scrolling stay.
 *
 * Nothing else may change these elements or keep state in them: whatever `patch` does not copy
 * would survive in an element that shows something else by now.
 */
function patch(old, now) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== now.data) old.data = now.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of ["onclick", "oninput"]) old[name] = now[name];
  if (old.nodeName === "INPUT" && old.value !== now.value) old.value = now.value; // typing detaches it from the attribute
  const unused = groupBy(old.childNodes, identity);
  const children = [...now.childNodes].map((child) => {
    const kept = unused.get(identity(child))?.shift();
    if (kept) patch(kept, child);
    return kept ?? child;
  });
  // Remove first, so that the others need not move. An element that moves loses the focus.
  for (const child of [...unused.values()].flat()) child.remove();
  let next = old.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else old.insertBefore(child, next);
  }
}

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}

/** A part of a view, which keeps its elements when other parts come and go. It is left out if it is empty. */
const part = (key, ...children) => (children.flat(Infinity).some(Boolean) ? h("section", { class: key, "data-key": key }, children) : null);

const words = (text) => (text || "").replaceAll("_", " ");
const upperFirst = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const lowerFirst = (text) => text.charAt(0).toLowerCase() + text.slice(1);
const number = (value) => (value ?? 0).toLocaleString("en-GB");
const nodes = (count) => `${number(count)} ${count === 1 ? "node" : "nodes"}`;
const inOrder = new Intl.Collator("en", { numeric: true }).compare;

function span(seconds) {
  if (seconds === null || seconds === undefined) return "-";
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const at = units.findIndex(([length]) => seconds >= length);
  if (at < 0) return "0 s";
  const [length, unit] = units[at];
  const whole = Math.floor(seconds / length);
  const [below, belowUnit] = units[at + 1] || [0, ""];
  const rest = below ? Math.floor((seconds % length) / below) : 0;
  return `${whole} ${unit}${rest ? ` ${rest} ${belowUnit}` : ""}`;
}

// The time of the store. It stops with the stream, because nobody knows whether a state still lasts.
const clockMs = () => (state.lost ? state.heardMs : Date.now() + state.skewMs);
const since = (atMs) => (atMs ? span(Math.max(0, clockMs() - atMs) / 1000) : "-");
const moment = (atMs) => (atMs ? new Date(atMs).toLocaleString("en-GB") : "-");

function table(heads, rows) {
  const cells = (tag, row) => row.map((cell, at) => h(tag, tag === "th" ? { scope: "col" } : { "data-head": heads[at], class: ["", "-", null, undefined].includes(cell) ? "none" : null }, cell ?? "-"));
  const body = rows.map((row) => h("tr", {}, cells("td", row)));
  return h("div", { class: "scroll", "data-key": heads.join(), tabindex: 0, role: "region", "aria-label": heads.join(", ") },
    h("table", {}, h("thead", {}, h("tr", {}, cells("th", heads))), h("tbody", {}, body)));
}

const facts = (pairs) => h("dl", { class: "facts" },
  pairs.filter(([, value]) => value !== null && value !== undefined && value !== "")
    .map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));

const buttons = (...shown) => (shown.flat(Infinity).some(Boolean) ? h("div", { class: "buttons" }, shown) : null);
