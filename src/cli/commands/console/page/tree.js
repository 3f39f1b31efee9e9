// The view of the tree: its rows, their keys, and the search.

import { Latest, call } from "./api.js";
import * as branches from "./branches.js";
import { byId, element, fill, nodeAddress } from "./dom.js";
import { baseName, count, parentPath, plural, subtreeSize, visible, visibleName } from "./format.js";
import { lockBadge } from "./lock.js";
import * as node from "./node.js";

/** Rows that Page Up and Page Down move. */
const PAGE_ROWS = 15;
const [list, input, mode] = ["rows", "search-text", "search-mode"].map(byId);

let rows = [];
/** The key of the row with the cursor. */
let cursor = "/";
/** The path of the node on the right. */
let selected = "/";
/** The rows of a search, which replace those of the tree. */
let results;
/** The node whose children or subtree the search field is for. */
let scope = "/";
const searches = new Latest();

/** Returns the parts of a node's name. A long one is cut before its sequence number, which tells siblings apart. */
function nameParts({ name, lock, isEphemeral }) {
  const number = name.match(/\d{10}$/)?.[0] ?? "";
  const stem = element("span", { class: "stem" }, visibleName(name).slice(0, -number.length || undefined));
  return [stem, number, lock ? lockBadge(lock) : isEphemeral && element("span", { class: "ephemeral" }, "ephemeral")];
}

function rowElement(row, index) {
  const isBranch = row.path !== undefined && !results && row.children !== 0;
  const style = row.path === undefined ? `remark ${row.run ? "command" : ""}` : "";
  const label = row.path ? nameParts(row) : visible(row.text);
  const name = element("span", { class: row.path ? "name mono" : "name" }, element("span", { class: "toggle" }), label);
  name.style.setProperty("--depth", row.depth);

  const click = (event) => {
    moveTo(row);
    if (row.run || event.target.matches(".toggle") || event.detail === 2) activate(row);
  };
  const attributes = {
    id: `row-${index}`,
    class: `row ${style}`,
    role: "treeitem",
    title: row.path && visibleName(row.path),
    "aria-level": row.depth + 1,
    "aria-selected": "false",
    "aria-expanded": isBranch && String(branches.isOpen(row.path)),
    click,
  };
  const numbers = row.path && !results ? [row.children ? count(row.children) : "", row.size ? subtreeSize(row.size) : ""] : [];
  return element("div", attributes, name, numbers.map((text) => element("span", { class: "number" }, text)));
}

function draw() {
  rows = results ?? branches.rows();
  fill(list, rows.map(rowElement));
  markCursor();
}

/** Returns the index of the cursor's row. If that is gone, the cursor is on the nearest ancestor of the selected node. */
function cursorIndex() {
  const indexOf = (key) => rows.findIndex((row) => row.key === key);
  let index = indexOf(cursor);
  for (let path = selected; index < 0 && path !== "/"; path = parentPath(path)) index = indexOf(path);
  return Math.max(index, 0);
}

function markCursor() {
  const index = cursorIndex();
  list.querySelector("[aria-selected=true]")?.setAttribute("aria-selected", "false");
  list.children[index]?.setAttribute("aria-selected", "true");
  list.setAttribute("aria-activedescendant", `row-${index}`);

  // The scope stays while the field has the focus, since typing removes rows.
  const row = rows[index];
  if (row && !results && !input.form.contains(document.activeElement)) {
    scope = row.path && row.children !== 0 ? row.path : row.parent;
    if (mode.value === "filter") input.value = branches.filterOf(scope);
  }
  input.placeholder = `${mode.value === "filter" ? "Filter" : "Search below"} ${visibleName(scope)}`;
}

function select(path) {
  selected = path;
  history.replaceState(null, "", nodeAddress(path));
  node.show(path);
}

const scrollToCursor = () => list.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });

function moveTo(row) {
  if (!row) return;
  cursor = row.key;
  markCursor();
  scrollToCursor();
  if (row.path && row.path !== selected) select(row.path);
}

/** Runs a command, goes to a result, or opens or closes a branch. */
async function activate(row) {
  if (row.run) {
    await row.run();
    if (row.parent) moveTo(rows.find((other) => other.parent === row.parent && other.path && other.path !== "/"));
  } else if (results) {
    if (row.path) show(row.path);
  } else if (row.path && row.children !== 0) {
    if (branches.isOpen(row.path)) branches.close(row.path);
    else branches.open(row.path);
  }
}

function onListKey(event) {
  const index = cursorIndex();
  const row = rows[index];
  const isOpen = !results && branches.isOpen(row.path);
  const step = (by) => moveTo(rows[Math.min(Math.max(index + by, 0), rows.length - 1)]);
  const handler = {
    ArrowDown: () => step(1),
    ArrowUp: () => step(-1),
    PageDown: () => step(PAGE_ROWS),
    PageUp: () => step(-PAGE_ROWS),
    Home: () => step(-Infinity),
    End: () => step(Infinity),
    ArrowRight: () => (isOpen ? step(1) : activate(row)),
    ArrowLeft: () => (isOpen ? activate(row) : moveTo(rows.find((other) => other.key === row.parent))),
    Enter: () => activate(row),
  }[event.key];
  if (!handler || event.altKey || event.metaKey) return;
  event.preventDefault();
  handler();
}

async function search() {
  const isCurrent = searches.begin();
  const remark = (text) => ({ key: "summary", depth: 0, text });
  results = [remark("Searching…")];
  draw();

  const found = await call("search", { path: scope, by: mode.value, text: input.value }).catch((error) => ({ error }));
  if (!isCurrent()) return;
  const paths = found.paths ?? [];
  const summary = found.error?.message ?? [`${plural(paths.length, "node")} found below ${visibleName(scope)}`, ...found.remarks].join("; ");
  results = [remark(summary), ...paths.map((path) => ({ key: path, path, name: path, depth: 0 }))];
  draw();
  moveTo(rows[1]);
}

async function onSubmit(event) {
  event.preventDefault();
  const text = input.value;
  if (text.startsWith("/") && mode.value !== "data") return show(text.replace(/(?<=.)\/+$/, ""));

  if (mode.value === "filter") {
    await branches.open(scope, { filter: text });
    list.focus();
    moveTo(rows.find((row) => row.parent === scope && row.path && row.path !== "/"));
  } else if (text) {
    search();
    list.focus();
  }
}

/** Filters the children while the user types. The other searches read a whole subtree, so they wait for Enter. */
function onInput() {
  if (mode.value === "filter" && results) {
    searches.begin();
    results = undefined;
    draw();
  }
  const filter = mode.value !== "filter" || input.value.startsWith("/") ? "" : input.value;
  if (filter === branches.filterOf(scope)) markCursor();
  else branches.open(scope, { filter });
}

function endSearch() {
  const around = parentPath(selected) === scope ? baseName(selected) : undefined;
  if (branches.filterOf(scope)) branches.open(scope, { filter: "", around });
  show(selected);
}

/** Reads everything again. After a deletion, `path` is the node that takes the place of the selected one. */
function reload(path = selected) {
  branches.reload();
  // A write may end after the user has gone to another view.
  if (!byId("tree").hidden) show(path);
}

export async function show(path = selected) {
  searches.begin();
  [results, cursor, input.value] = [undefined, path, ""];
  list.focus();
  select(path);
  await branches.reveal(path);
  draw();
  scrollToCursor();
}

function focusSearch() {
  input.focus();
  input.select();
}

export const keys = { ...node.keys, "/": focusSearch, Escape: endSearch, r: () => reload() };

branches.listen(draw);
node.listen({
  changed: () => reload(),
  deleted: (path) => {
    branches.close(path);
    reload(parentPath(path));
  },
});
list.addEventListener("keydown", onListKey);
input.addEventListener("input", onInput);
mode.addEventListener("change", onInput);
byId("search").addEventListener("submit", onSubmit);
// A select submits no form by itself.
mode.addEventListener("keydown", (event) => event.key === "Enter" && onSubmit(event));
