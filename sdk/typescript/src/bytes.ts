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
  if (typeof name !== "string" || !/\p{Surrogate}/u.test(name)) return name;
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

interface Buffers {
  from(buffer: ArrayBufferLike, offset?: number, length?: number): { toString(encoding: "base64"): string; write(text: string, encoding: "base64"): number };
  byteLength(text: string, encoding: "base64" | "utf8"): number;
}

/** Where a host has it, it converts ten times as fast as the functions of the web. */
const { Buffer } = globalThis as { Buffer?: Buffers };

export function byteLength(text: string): number {
  return Buffer ? Buffer.byteLength(text, "utf8") : /[\u0080-\uffff]/.test(text) ? toBytes(text).length : text.length;
}

export function toBase64(bytes: Uint8Array): string {
  if (Buffer) return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64");
  let binary = "";
  // In pieces, because the number of arguments is limited.
  for (let at = 0; at < bytes.length; at += 8192) binary += Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/** For text from a node, because `Buffer` skips what is not base64. */
export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  if (!Buffer) return fromCheckedBase64(text);
  const bytes = new Uint8Array(Buffer.byteLength(text, "base64"));
  Buffer.from(bytes.buffer).write(text, "base64");
  return bytes;
}

export function fromCheckedBase64(text: string): Uint8Array<ArrayBuffer> {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < binary.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

export function hex(bytes: Uint8Array, prefix = ""): string {
  return Array.from(bytes, (byte) => prefix + byte.toString(16).padStart(2, "0")).join("");
}

/** Not `crypto.randomUUID`, which browsers offer only to pages that are served over HTTPS. */
export function randomId(bytes = 16): string {
  return hex(crypto.getRandomValues(new Uint8Array(bytes)));
}
