// Formats numbers, times and names.

/** Control characters, and those that hide or reorder text, with which a name could pass for another. */
const INVISIBLE = /[\p{Cc}\u00ad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu;

const escaped = (character) => `\\u${character.codePointAt(0).toString(16).padStart(4, "0")}`;

/** Returns a line with its invisible characters as escapes. */
export const visible = (text) => text.replace(INVISIBLE, escaped);

/** Like `visible`, but keeps line breaks and tabs. */
export const visibleLines = (text) => text.replace(INVISIBLE, (one) => ("\n\t".includes(one) ? one : escaped(one)));

/** Begins a message of the program with a capital, unless it begins with an address or a path. */
export const capitalized = (text) => text.replace(/^[a-z](?=[a-z]*:? )/, (letter) => letter.toUpperCase());

export const count = (number) => number?.toLocaleString("en-US");

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** Formats a rate or a duration, with decimals only where they matter. */
export const decimal = (number) =>
  number.toLocaleString("en-US", { maximumFractionDigits: number < 1 ? 2 : number < 10 ? 1 : 0 });

export function bytes(size) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; size >= 1024 && unit < units.length - 1; unit++) size /= 1024;
  return `${size.toFixed(size < 10 && unit > 0 ? 1 : 0)} ${units[unit]}`;
}

/** Formats the size of a subtree, of which ACLs may hide a part or all. */
export function subtreeSize(size) {
  if (size.isUnreadable) return "no access";
  if (size.isPartial) return size.bytes > 0 ? `≥ ${bytes(size.bytes)}` : "unknown";
  return bytes(size.bytes);
}

/** Formats milliseconds since 1970 in UTC, as the program's commands do. */
export function time(wallMs) {
  const date = new Date(wallMs);
  return Number.isNaN(date.getTime()) ? `${wallMs} ms` : date.toISOString().slice(0, 19).replace("T", " ");
}

export const childPath = (parent, name) => `${parent === "/" ? "" : parent}/${name}`;

export const parentPath = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

export const baseName = (path) => path.slice(path.lastIndexOf("/") + 1);
