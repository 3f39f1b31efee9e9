// Shows the data of a node as text, JSON or hex, and converts it for the editor.

import { element } from "./dom.js";
import { visibleLines } from "./format.js";

export const FORMATS = { text: "Text", json: "JSON", hex: "Hex" };
/** JSON with more characters is not colored: an element for each token would make the page slow. */
const COLORED_MAX = 100_000;
/** Deeper JSON is not indented further, or a megabyte of brackets would need gigabytes of blanks. */
const INDENT_MAX = 32;

export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

export const toBase64 = (data) => btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));

/** Returns the data as a string; `undefined` unless it is UTF-8 without control characters. */
export function asText(data) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
    return /[\0-\x08\x0e-\x1f]/.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Returns the format that suits the data. */
export function detectFormat(data) {
  const text = asText(data);
  if (text === undefined) return "hex";
  return /^\s*[[{]/.test(text) && isJson(text) ? "json" : "text";
}

/** Indents valid JSON token by token. Parsing and printing it would round 64-bit numbers and drop repeated keys. */
function indentJson(text) {
  const tokens = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g);
  let depth = 0;
  const lineBreak = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;

  const parts = tokens.map((token, index) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if ("{[,".includes(token)) return token + lineBreak();
    if ("}]".includes(token)) return lineBreak() + token;
    if (token === ":") return ": ";

    const style = tokens[index + 1] === ":" ? "key" : /^[-\w]/.test(token) && "literal";
    return style && text.length <= COLORED_MAX ? element("span", { class: style }, visibleLines(token)) : visibleLines(token);
  });
  return text.length <= COLORED_MAX ? parts : parts.join("");
}

const hexBytes = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

function hexLines(data, format) {
  const line = (_, index) => format(data.subarray(16 * index, 16 * index + 16), 16 * index);
  return Array.from({ length: Math.ceil(data.length / 16) }, line).join("\n");
}

function hexDump(data) {
  const printable = (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".");
  const line = (part, offset) =>
    `${offset.toString(16).padStart(6, "0")}  ${hexBytes(part).padEnd(47)}  ${Array.from(part, printable).join("")}`;
  return hexLines(data, line);
}

export const toHex = (data) => hexLines(data, hexBytes);

export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2 !== 0) throw new Error("expected pairs of hexadecimal digits");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Returns the element that shows the data. */
export function dataView(data, format) {
  const block = (style, content) => element("pre", { id: "data", class: style, tabindex: 0 }, content);
  if (data.length === 0) return block("muted", "No data");
  if (format === "hex") return block("hex", hexDump(data));

  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  if (format === "text") return block("", visibleLines(text));
  return isJson(text) ? block("", indentJson(text)) : block("muted", "The data is not JSON");
}
