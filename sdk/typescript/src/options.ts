// Checks of arguments, and the mapping between the API's snake_case and this package's camelCase.

import { type Duration, milliseconds } from "./time.js";

/** Refuses an unknown option, which plain JavaScript would otherwise ignore. */
export function onlyOptions<T extends object>(options: T, names: ReadonlyArray<keyof T>): void {
  if (typeof options !== "object") throw new TypeError(`options must be an object, not a ${typeof options}`);
  for (const name in options) {
    if (!names.includes(name)) throw new TypeError(`unknown option ${name}; the options are ${names.join(", ")}`);
  }
}

export function integer(name: string, value: number, min: number, max: number): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  const given = typeof value === "number" || value == null ? value : `a value of the type ${typeof value}`;
  throw new RangeError(`${name} must be an integer from ${min} to ${max}, not ${given}`);
}

/** A time limit in milliseconds. Zero is refused, because it could be meant as no limit. */
export function timeLimit(name: string, duration: Duration): number {
  const limit = milliseconds(name, duration);
  if (limit === 0) throw new RangeError(`${name} must be greater than 0; Infinity turns it off`);
  return limit;
}

/** The path of one object of a collection. */
export function pathOf(kind: "topics" | "groups" | "queues" | "subscriptions" | "schedules" | "sources" | "api-keys", name: string): string {
  // A URL would drop these segments, and so address another route.
  if (typeof name !== "string" || /^\.{0,2}$/.test(name)) throw new TypeError(`${JSON.stringify(name)} is not a valid name`);
  return `/v1/${kind}/${encodeURIComponent(name)}`;
}

type CamelName<Name> = Name extends `${infer Head}_${infer Tail}` ? `${Head}${Capitalize<CamelName<Tail>>}` : Name;

/** A type of the API with its fields in camelCase. */
export type Camel<T> =
  T extends Array<infer Item> ? Array<Camel<Item>> : T extends object ? { [Name in keyof T as CamelName<Name>]: Camel<T[Name]> } : T;

function renamed(value: unknown, rename: (name: string) => string): unknown {
  if (Array.isArray(value)) return value.map((item) => renamed(item, rename));
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [rename(name), renamed(field, rename)]));
}

export function toCamel<T>(value: T): Camel<T> {
  return renamed(value, (name) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase())) as Camel<T>;
}

export function toSnake<T>(value: Camel<T>): T {
  return renamed(value, (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)) as T;
}
