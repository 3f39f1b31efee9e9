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
function asText(data) {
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

/** Splits valid JSON. Parsing and printing it would round 64-bit numbers and drop repeated keys. */
const jsonTokens = (text) => text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g);

/** Returns the parts of indented JSON. `show` gets each key or value, and the token after it. */
function indentedParts(text, show) {
  let depth = 0;
  const lineBreak = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;

  return jsonTokens(text).map((token, index, tokens) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if ("{[,".includes(token)) return token + lineBreak();
    if ("}]".includes(token)) return lineBreak() + token;
    return token === ":" ? ": " : show(token, tokens[index + 1]);
  });
}

const indentJson = (text) => indentedParts(text, (token) => token).join("");

function coloredJson(text) {
  if (text.length > COLORED_MAX) return visibleLines(indentJson(text));
  return indentedParts(text, (token, next) => {
    const style = next === ":" ? "key" : /^[-\w]/.test(token) && "literal";
    return style ? element("span", { class: style }, visibleLines(token)) : visibleLines(token);
  });
}

/** Returns the text, or throws unless it is JSON. */
function checkedJson(text) {
  try {
    JSON.parse(text);
    return text;
  } catch (error) {
    throw new Error(`this is not JSON: ${error.message}. To save other data, choose Text before you edit`);
  }
}

/** Puts edited JSON on one line, with the spacing and the ending of the original. */
function joinJson(edited, original) {
  if (edited === indentJson(original)) return original;
  checkedJson(edited);
  const join = (text, blank) => jsonTokens(text).map((token) => (token === "," || token === ":" ? token + blank : token)).join("");
  return join(edited, join(original, "") === original.trim() ? "" : " ") + original.slice(original.trimEnd().length);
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

const toHex = (data) => hexLines(data, hexBytes);

function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2 !== 0) throw new Error("expected pairs of hexadecimal digits");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

async function gzip(data) {
  const packed = new Blob([data]).stream().pipeThrough(new CompressionStream("gzip"));
  return new Uint8Array(await new Response(packed).arrayBuffer());
}

/** Returns the `text` for the editor, its `description`, and `encode`, which gives edited text the node's form again. */
export function editable(node, format) {
  const data = fromBase64(node.unpacked ?? node.data);
  const stored = asText(data);
  // A text area turns carriage returns into line feeds, which can be undone only if all lines end alike.
  const lineEnd = stored?.includes("\r") ? "\r\n" : "\n";
  const text = stored?.replaceAll("\r\n", "\n");
  if (format === "hex" || text === undefined || text.includes("\r") || text.replaceAll("\n", lineEnd) !== stored) {
    return { text: toHex(fromBase64(node.data)), description: "hex", encode: fromHex };
  }

  const [pack, packing] = node.unpacked === null ? [(plain) => plain, ""] : [gzip, ", packed with gzip again"];
  const form = `${lineEnd === "\n" ? "" : " with CRLF"}${packing}`;
  const encode = (edited) => pack(new TextEncoder().encode(edited.replaceAll("\n", lineEnd)));
  if (format === "text" || detectFormat(data) !== "json") return { text, description: `text${form}`, encode };

  // JSON of several lines keeps the layout of its author.
  if (text.trim().includes("\n")) return { text, description: `JSON${form}`, encode: (edited) => encode(checkedJson(edited)) };
  return { text: indentJson(text), description: `JSON, saved on one line${form}`, encode: (edited) => encode(joinJson(edited, text)) };
}

/** Returns the lines of the data in the format that suits it. */
export function asLines(data) {
  const show = { hex: toHex, text: asText, json: () => indentJson(asText(data)) }[detectFormat(data)];
  return visibleLines(show(data)).split("\n");
}

/** Returns the element that shows the data. */
export function dataView(data, format) {
  const block = (style, content) => element("pre", { id: "data", class: style, tabindex: 0 }, content);
  if (data.length === 0) return block("muted", "No data");
  if (format === "hex") return block("hex", hexDump(data));

  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  if (format === "text") return block("", visibleLines(text));
  return isJson(text) ? block("", coloredJson(text)) : block("muted", "The data is not JSON");
}
