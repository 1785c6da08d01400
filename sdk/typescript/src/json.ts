// JSON in which integers beyond 2^53 are bigints.

import { randomId } from "./bytes.js";
import { isDate } from "./time.js";

export const DEPTH_MAX = 128;

/** As `JSON.stringify`, but writes bigints, and refuses what that would silently change into `null` or `{}`. */
export const stringify = (value: unknown): string => (isPlain(value, true) ? JSON.stringify(value) : write(value, false, 0));

/** As `stringify`, but `undefined` and invalid Dates become `null`. Handlers return them without meaning to, as from `Promise.all`. */
export const stringifyOutput = (value: unknown): string => (isPlain(value, true) ? JSON.stringify(value) : write(value, true, 0));

/** Whether `JSON.stringify` writes the value as `write` does, which takes several times as long. Without Dates, it is also read back as it was. */
export function isPlain(value: unknown, allowsDates: boolean, depth = 0): boolean {
  if (typeof value !== "object") return typeof value === "number" ? Math.abs(value) <= Number.MAX_SAFE_INTEGER : typeof value === "string" || typeof value === "boolean";
  if (value === null) return true;
  if (depth >= DEPTH_MAX) return false;
  const { toJSON } = value as { toJSON?: unknown };
  if (toJSON !== undefined) return allowsDates && toJSON === Date.prototype.toJSON && isDate(value) && !Number.isNaN(value.getTime());
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length; at++) if (!isPlain(value[at], allowsDates, depth + 1)) return false;
    return true;
  }
  if (Object.getPrototypeOf(value) !== Object.prototype) return false;
  for (const name in value) {
    const field = (value as Record<string, unknown>)[name];
    if (field !== undefined && !isPlain(field, allowsDates, depth + 1)) return false;
  }
  return true;
}

function write(value: unknown, isOutput: boolean, depth: number): string {
  if (typeof value === "object" && typeof (value as Date | null)?.toJSON === "function" && !ArrayBuffer.isView(value)) {
    if (!isOutput && isDate(value) && Number.isNaN(value.getTime())) throw new TypeError("an invalid Date cannot be written as JSON");
    value = (value as Date).toJSON();
  }
  if (isOutput && value === undefined) return "null";
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint" || typeof value === "boolean" || value === null) return String(value);
  if (typeof value === "number" && Number.isFinite(value)) {
    // With an exponent, a large number is read back as a number and not as a bigint.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }
  if (typeof value !== "object") throw new TypeError(`${typeof value === "function" ? "a function" : String(value)} cannot be written as JSON`);
  if (depth >= DEPTH_MAX) throw new TypeError(`the value is circular, or nested more than ${DEPTH_MAX} deep`);
  if (Array.isArray(value)) {
    let items = "";
    for (const item of value) items += `${items && ","}${write(item, isOutput, depth + 1)}`;
    return `[${items}]`;
  }
  const kind = Object.prototype.toString.call(value);
  if (kind !== "[object Object]") throw new TypeError(`a ${kind.slice(8, -1)} cannot be written as JSON`);
  let fields = "";
  for (const name of Object.keys(value)) {
    const field = (value as Record<string, unknown>)[name];
    if (field !== undefined) fields += `${fields && ","}${JSON.stringify(name)}:${write(field, isOutput, depth + 1)}`;
  }
  return `{${fields}}`;
}

/** As `JSON.parse`, but an integer that a number cannot hold exactly becomes a bigint. */
export function parse(text: string): unknown {
  // Such integers are quoted behind a random marker, which no string in the text can have anticipated.
  let [marker, quoted, copied] = ["", "", 0];
  for (const { index, digits } of largeIntegers(text)) {
    quoted += `${text.slice(copied, index)}"${(marker ||= randomId())}${digits}"`;
    copied = index + digits.length;
  }
  return marker ? withBigints(JSON.parse(quoted + text.slice(copied)), marker) : JSON.parse(text);
}

/** Those that a number cannot hold exactly, and that are not in a string. */
function largeIntegers(text: string): Array<{ index: number; digits: string }> {
  if (/^-?[1-9]\d{15,}\s*$/.test(text)) return Number.isSafeInteger(Number(text)) ? [] : [{ index: 0, digits: text.trimEnd() }];
  const found = [];
  // Only a whole integer counts, and not the digits of a fraction or of an id in quotes.
  const candidates = /[:,[\s](-?[1-9]\d{15,})(?![\d.eE])/g;
  let [isInString, quote] = [false, text.indexOf('"')];
  for (let match = candidates.exec(text); match; match = candidates.exec(text)) {
    const [index, digits] = [match.index + 1, match[1]!];
    if (Number.isSafeInteger(Number(digits))) continue;
    for (; quote >= 0 && quote < index; quote = text.indexOf('"', quote + 1)) if (!isEscaped(text, quote)) isInString = !isInString;
    if (!isInString) found.push({ index, digits });
  }
  return found;
}

function isEscaped(text: string, at: number): boolean {
  let backslashes = 0;
  while (text[at - backslashes - 1] === "\\") backslashes++;
  return backslashes % 2 === 1;
}

/** A reviver would take five times as long as the parsing. */
function withBigints(value: unknown, marker: string): unknown {
  if (typeof value === "string") return value.startsWith(marker) ? BigInt(value.slice(marker.length)) : value;
  if (Array.isArray(value)) for (let at = 0; at < value.length; at++) value[at] = withBigints(value[at], marker);
  else if (typeof value === "object" && value !== null) {
    const fields = value as Record<string, unknown>;
    for (const name of Object.keys(fields)) fields[name] = withBigints(fields[name], marker);
  }
  return value;
}
