// JSON in which integers beyond 2^53 are bigints.

import { randomId } from "./bytes.js";
import { isDate } from "./time.js";

export const DEPTH_MAX = 128;

/** As `JSON.stringify`, but writes bigints, and refuses what that would silently change into `null` or `{}`. */
export const stringify = (value: unknown): string => (isPlain(value, 0) ? JSON.stringify(value) : write(value, false, 0));

/** As `stringify`, but `undefined` and invalid Dates become `null`. Handlers return them without meaning to, as from `Promise.all`. */
export const stringifyOutput = (value: unknown): string => (isPlain(value, 0) ? JSON.stringify(value) : write(value, true, 0));

/** Whether `JSON.stringify` writes the value as `write` does, which takes several times as long. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value !== "object") return typeof value === "number" ? Math.abs(value) <= Number.MAX_SAFE_INTEGER : typeof value === "string" || typeof value === "boolean";
  if (value === null) return true;
  if (depth >= DEPTH_MAX || (value as { toJSON?: unknown }).toJSON !== undefined) return false;
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length; at++) if (!isPlain(value[at], depth + 1)) return false;
    return true;
  }
  if (Object.getPrototypeOf(value) !== Object.prototype) return false;
  for (const name in value) {
    const field = (value as Record<string, unknown>)[name];
    if (field !== undefined && !isPlain(field, depth + 1)) return false;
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
  // Only a whole integer counts, and not the digits of a fraction or of an id in quotes. One pattern for both would search more slowly.
  if (!/^-?\d{16}/.test(text) && !/[:,[\s]-?\d{16,}(?![\d.eE])/.test(text)) return JSON.parse(text);
  // Such integers are quoted behind a random marker, which no string in the text can have anticipated.
  const marker = randomId();
  const tokens = /\\.|"|-?\d[\d.eE+-]*/g;
  let inString = false;
  const quoted = text.replace(tokens, (token) => {
    if (token === '"') inString = !inString;
    const isLarge = !inString && /^-?[1-9]\d{15,}$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLarge ? `"${marker}${token}"` : token;
  });
  if (quoted.length === text.length) return JSON.parse(text);
  return JSON.parse(quoted, (_, value) => (typeof value === "string" && value.startsWith(marker) ? BigInt(value.slice(marker.length)) : value));
}
