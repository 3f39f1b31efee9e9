// Formats numbers, times and names.

/** Characters that cannot be seen, and spaces other than the usual one. With them, a name could pass for another. */
const INVISIBLE = /[[\p{Default_Ignorable_Code_Point}\p{White_Space}\p{Cc}]--[ ]]/gv;

/** The scripts that join letters, or keep them apart, by U+200D and U+200C. */
const JOINING = `[${"Arab Syrc Nkoo Mong Deva Beng Guru Gujr Orya Taml Telu Knda Mlym Sinh Mymr Khmr".replace(/(\w+) ?/g, "\\p{scx=$1}")}]`;

/** Matches at a joiner or a variation selector that an emoji or a script needs. */
const NEEDED = new RegExp(
  [
    String.raw`(?<=\p{Extended_Pictographic})[\ufe0e\ufe0f]`,
    String.raw`(?<=[0-9\#\*])\ufe0f\u20e3`,
    String.raw`(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}\ufe0f])\u200d\p{Extended_Pictographic}`,
    String.raw`(?<=${JOINING})[\u200c\u200d]${JOINING}`,
    String.raw`(?<=[${JOINING}&&\p{Mn}])[\u200c\u200d]`,
  ].join("|"),
  "vy",
);

function escaped(character) {
  const digits = character.codePointAt(0).toString(16).padStart(4, "0");
  return digits.length > 4 ? `\\u{${digits}}` : `\\u${digits}`;
}

function escapedUnlessNeeded(character, at, text) {
  NEEDED.lastIndex = at;
  return NEEDED.test(text) ? character : escaped(character);
}

/** Returns a line with its invisible characters as escapes. */
export const visible = (text) => text.replace(INVISIBLE, escapedUnlessNeeded);

/** Like `visible`, but keeps line breaks and tabs. */
export const visibleLines = (text) => text.replace(INVISIBLE, (one, at) => ("\n\t".includes(one) ? one : escapedUnlessNeeded(one, at, text)));

/** Like `visible`, for a name or a path: also escapes backslashes, and the spaces at either end of a name. */
export const visibleName = (path) =>
  visible(path.replaceAll("\\", "\\\\")).replace(/ +/g, (spaces, at, text) => {
    const isAtEnd = [text[at - 1], text[at + spaces.length]].some((neighbor) => (neighbor ?? "/") === "/");
    return isAtEnd ? escaped(" ").repeat(spaces.length) : spaces;
  });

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

/** Formats the time since `wallMs` in its largest unit. */
export function age(wallMs) {
  const seconds = Math.max(Date.now() - wallMs, 0) / 1000;
  const [unit, size] = Object.entries({ d: 86400, h: 3600, min: 60 }).find(([, size]) => seconds >= size) ?? ["s", 1];
  return `${Math.floor(seconds / size)} ${unit}`;
}

export const childPath = (parent, name) => `${parent === "/" ? "" : parent}/${name}`;

export const parentPath = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

export const baseName = (path) => path.slice(path.lastIndexOf("/") + 1);
