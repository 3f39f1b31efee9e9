// Switches between the views, and handles the keys that work everywhere.
//
// A view has `show(argument)`, and optionally `hide()` and `keys`. The address is `#VIEW` or `#VIEW/ARGUMENT`.

import { about } from "./api.js";
import { byId } from "./dom.js";
import * as members from "./members.js";
import * as sessions from "./sessions.js";
import * as top from "./top.js";
import * as tree from "./tree.js";

const views = { members, tree, sessions, top };
let current;

function route() {
  const [, named, argument] = location.hash.match(/^#(\w+)(\/.*)?$/) ?? [];
  const name = Object.hasOwn(views, named) ? named : "members";
  current?.hide?.();
  current = views[name];

  for (const id of Object.keys(views)) byId(id).hidden = id !== name;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
  byId(name).focus();
  current.show(argument && decoded(argument));
}

/** Decodes a part of the address. One that was typed by hand may have a bare percent sign. */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function toggleTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = sessionStorage.theme = isDark ? "light" : "dark";
}

/** Moves the focus to a neighboring row of a table, or into the first table. Returns false if there is no such row. */
function moveInTable(step) {
  const cell = document.activeElement.closest("tbody td");
  const row = cell?.parentElement[step > 0 ? "nextElementSibling" : "previousElementSibling"];
  const place = cell ? row?.cells[cell.cellIndex] : step > 0 && document.activeElement.closest("[tabindex]")?.querySelector("tbody");
  const target = place && place.querySelector("a, button");
  if (target) target.focus();
  return Boolean(target);
}

const keys = {
  ...Object.fromEntries(Object.keys(views).map((name, index) => [index + 1, () => (location.hash = name)])),
  "?": () => byId("keys").showModal(),
  t: toggleTheme,
  ArrowDown: () => moveInTable(1),
  ArrowUp: () => moveInTable(-1),
};

function onKey(event) {
  const isTyping = event.target.matches("input:not([type=checkbox]), textarea, select") && event.key !== "Escape";
  const isForBrowser = event.ctrlKey || event.metaKey || event.altKey;
  if (event.defaultPrevented || isTyping || isForBrowser || document.querySelector("dialog[open]")) return;

  // A handler returns false to leave the key to the browser.
  const handler = current.keys?.[event.key] ?? keys[event.key];
  if (handler && handler() !== false) event.preventDefault();
}

document.title = `Quorate · ${about.ensemble}`;
byId("server").textContent = about.ensemble;
byId("chroot").textContent = about.chroot && `Paths below ${about.chroot}`;
byId("mode").textContent = about.isWritable ? "Writable" : "Read-only";
byId("mode").title = about.isWritable ? "Started with --write" : "Start the console with --write to edit, delete and undo";
byId("mode").classList.add(about.isWritable ? "warning" : "muted");
if (sessionStorage.theme) document.documentElement.dataset.theme = sessionStorage.theme;

byId("theme").addEventListener("click", toggleTheme);
byId("show-keys").addEventListener("click", keys["?"]);
addEventListener("keydown", onKey);
addEventListener("hashchange", route);
route();
