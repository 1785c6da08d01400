// Created on first use, so that the package can be imported where they are missing, as in Jest's jsdom.
let encoder: TextEncoder | undefined;
let decoder: TextDecoder | undefined;

/** The built-in type of a value. `instanceof` fails for one from another realm, such as that outside Jest's sandbox. */
export const typeOf = (value: unknown): string => Object.prototype.toString.call(value).slice(8, -1);
export const isBytes = (value: unknown): value is Uint8Array => ArrayBuffer.isView(value) && typeOf(value) === "Uint8Array";
export const isBinary = (value: unknown): value is Uint8Array | ArrayBuffer =>
  typeof value === "object" && (isBytes(value) || typeOf(value) === "ArrayBuffer");

export function toBytes(data: string | ArrayBuffer | Uint8Array): Uint8Array {
  return typeof data === "string" ? (encoder ??= new TextEncoder()).encode(data) : isBytes(data) ? data : new Uint8Array(data);
}

/** Refuses half of a surrogate pair in a name. UTF-8 would replace it, so that two names could become one. */
export function exact<T>(what: string, name: T): T {
  if (typeof name !== "string" || name.isWellFormed()) return name;
  throw new TypeError(`${what} ${JSON.stringify(name.slice(0, 100))} has half of a surrogate pair; cut it between characters, or call toWellFormed()`);
}

export const keyBytes = (key: string | Uint8Array): Uint8Array => toBytes(exact("the key", key));

export function toText(bytes: Uint8Array): string {
  return (decoder ??= new TextDecoder("utf-8", { ignoreBOM: true })).decode(bytes);
}

export function concat(parts: Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

/** Where a host has it, it counts without encoding, and searches many times faster. */
const { Buffer } = globalThis as { Buffer?: { byteLength(text: string, encoding: "utf8"): number; from(buffer: ArrayBufferLike, offset: number, length: number): Uint8Array } };

export const indexOfZero = (bytes: Uint8Array, from: number): number => (Buffer?.from(bytes.buffer, bytes.byteOffset, bytes.length) ?? bytes).indexOf(0, from);

export function byteLength(text: string): number {
  return Buffer ? Buffer.byteLength(text, "utf8") : /[\u0080-\uffff]/.test(text) ? toBytes(text).length : text.length;
}

/** Not `crypto.randomUUID`, which browsers offer only to pages that are served over HTTPS. */
export function randomId(bytes = 16): string {
  return crypto.getRandomValues(new Uint8Array(bytes)).toHex();
}
