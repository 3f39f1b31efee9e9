// Builds elements. Strings always become text nodes, so that names and data of nodes are never markup.

import { capitalized, visible, visibleName } from "./format.js";

export const byId = (id) => document.getElementById(id);

const isShown = (child) => child !== null && child !== undefined && child !== false;

/** Returns an element. An attribute that is a function is a listener; one that is false or missing is left out. */
export function element(tag, attributes = {}, ...children) {
  const created = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") created.addEventListener(name, value);
    else if (isShown(value)) created.setAttribute(name, value);
  }
  for (const child of children.flat().filter(isShown)) created.append(child);
  return created;
}

/** Replaces the children of an element. The focus moves to the new element with the same `data-key`. */
export function fill(parent, ...children) {
  const focused = parent.contains(document.activeElement) && document.activeElement !== parent && document.activeElement;
  parent.replaceChildren(...children.flat().filter(isShown));
  if (!focused) return;

  const same = [...parent.querySelectorAll("[data-key]")].find((one) => one.dataset.key === focused.dataset.key);
  (same ?? parent.closest("[tabindex]"))?.focus({ preventScroll: true });
}

export const note = (...children) => element("p", { class: "note" }, ...children);

/** Returns the explanation of an empty panel. */
export const failure = (title, error) => note(element("strong", {}, title), visible(capitalized(error.message)));

/** Returns a warning that names the members whose part of a table is missing. */
export const silentNote = (silent) => silent.length > 0 && note(`Incomplete: ${visible(silent.join("; "))}`);

export const linkButton = (text, click, key = text) =>
  element("button", { type: "button", class: "link", "data-key": key, click }, visible(text));

export const nodeAddress = (path) => `#tree${path.split("/").map(encodeURIComponent).join("/")}`;

export const nodeLink = (path, text = path) => element("a", { href: nodeAddress(path), "data-key": path }, visibleName(text));

/** Returns a row of buttons of which one is pressed. `labels` maps values to their labels. */
export function choices(name, labels, chosen, choose) {
  const button = ([value, label]) =>
    element("button", { type: "button", "aria-pressed": String(value === chosen), "data-key": value, click: () => choose(value) }, label);
  return element("span", { class: "choices", role: "group", "aria-label": name }, Object.entries(labels).map(button));
}

/** Returns a bar for a share from 0 to 1. */
export function bar(share) {
  const filled = element("span");
  filled.style.width = `${100 * (share || 0)}%`;
  return element("span", { class: "bar", "aria-hidden": "true" }, filled);
}

/** Returns a table. A column has a `title`, a function `cell`, and optionally `style` and a `sort` key. */
export function table(columns, rows, { sortedBy, sortBy } = {}) {
  const head = ({ title, style, sort }) =>
    element(
      "th",
      { scope: "col", class: style === "number" && style, "aria-sort": sort !== undefined && sort === sortedBy && "descending" },
      sort ? linkButton(title, () => sortBy(sort), `sort ${sort}`) : title,
    );
  const cell = (column, row) => {
    const content = column.cell(row) ?? "–";
    return element("td", { class: column.style }, typeof content === "string" ? visible(content) : content);
  };
  const line = (row) => element("tr", {}, columns.map((column) => cell(column, row)));
  return element("table", {}, element("thead", {}, element("tr", {}, columns.map(head))), element("tbody", {}, rows.map(line)));
}

let toastTimer;

/** Shows the result of an action for some seconds. */
export function toast(text) {
  byId("toast").textContent = visible(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => byId("toast").replaceChildren(), 6000);
}
