// The argument and the result of a task, which travel as JSON.

import { typeOf } from "./bytes.js";
import { DEPTH_MAX, isPlain as isPlainJson, parse, stringify } from "./json.js";
import { Reject } from "./outcomes.js";

interface Issue {
  readonly message: string;
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined;
}

type Validation<Output> = { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** A schema of Zod, Valibot, ArkType or any other library that follows <https://standardschema.dev>. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type Unwritable = symbol | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | ArrayBufferView | ((...parameters: never[]) => unknown);

/** What is left of `T` without the values that JSON would change. */
export type OnlyJson<T> =
  unknown extends T ? T
  : T extends string | number | boolean | null | undefined ? T
  : T extends Unwritable | bigint | { toJSON(): unknown } ? never
  : T extends ReadonlyArray<infer Item> ? (Item[] extends T ? ReadonlyArray<OnlyJson<Item>> : { readonly [Index in keyof T]: OnlyJson<T[Index]> })
  : { [Name in keyof T]: OnlyJson<T[Name]> };

/** What `T` becomes in JSON: a `Date` is text, and `undefined` is `null` except in an object, which leaves it out. */
export type AsJson<T> =
  unknown extends T ? T
  : T extends string | number | boolean | null ? T
  : T extends void ? null
  : T extends bigint ? number | bigint
  : T extends Unwritable ? never
  : T extends { toJSON(): infer Json } ? AsJson<Json>
  : T extends ReadonlyArray<infer Item> ? (Item[] extends T ? Array<AsJson<Item>> : { -readonly [Index in keyof T]: AsJson<T[Index]> })
  : { [Name in keyof T as T[Name] extends (...parameters: never[]) => unknown ? (unknown extends T[Name] ? Name : never) : Name]: AsJson<Exclude<T[Name], undefined>> | (T[Name] & undefined) };

type Path = readonly PropertyKey[];

/** A part of an argument that JSON would change or cannot hold. */
interface Change {
  path: Path;
  what: string;
}

const ISSUES_MAX = 5;

function nameOf(path: Path): string {
  const name = path.map((key) => (typeof key === "number" ? `[${key}]` : `.${String(key)}`)).join("");
  return name ? `the argument ${name.replace(/^\./, "")}` : "the argument";
}

/** The prototype is not compared with `Object.prototype`, because Jest's sandbox has its own. */
function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return (prototype === null || Object.getPrototypeOf(prototype) === null) && typeOf(value) === "Object";
}

/** Says what a value is if JSON would change it, whatever it contains. */
function strangeness(value: unknown): string | undefined {
  if (typeof value === "string" || typeof value === "boolean" || value === null) return undefined;
  if (typeof value === "number") return Number.isFinite(value) ? undefined : String(value);
  if (typeof value !== "object") return value === undefined ? "undefined" : `a ${typeof value}`;
  return Array.isArray(value) || isPlain(value) ? undefined : `an instance of ${value.constructor?.name || "a class"}`;
}

function findChanges(value: unknown, path: PropertyKey[], found: Change[]): Change[] {
  const what = strangeness(value);
  if (what) found.push({ path: [...path], what });
  if (what || typeof value !== "object" || value === null) return found;
  if (path.length === DEPTH_MAX) throw new TypeError(`${nameOf(path.slice(0, 1))} is circular, or nested more than ${DEPTH_MAX} deep`);
  const isArray = Array.isArray(value);
  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const part: unknown = Reflect.get(value, key);
    // A field that is left out is still read as `undefined`.
    if (part === undefined && !isArray) continue;
    path.push(key);
    findChanges(part, path, found);
    path.pop();
  }
  return found;
}

const partAt = (value: unknown, path: Path): unknown => path.reduce<unknown>((part, key) => Reflect.get(Object(part), key), value);

function issuesText(issues: readonly Issue[]): string {
  const line = ({ message, path = [] }: Issue) => `${nameOf(Array.from(path, (key) => (typeof key === "object" ? key.key : key)))} does not fit: ${message}`;
  // ArkType's issues are a subclass of Array with another constructor.
  return Array.from(issues).slice(0, ISSUES_MAX).map(line).join("; ");
}

export const isPending = <T>(value: T | Promise<T>): value is Promise<T> => typeof (value as Promise<T>).then === "function";

/** Returns a promise only if the schema is asynchronous, so that other calls stay in their order and cost no further step. */
function validate<T>(schema: StandardSchema, json: unknown, next: (result: Validation<unknown>) => T): T | Promise<T> {
  const result = schema["~standard"].validate(json);
  return isPending(result) ? Promise.resolve(result).then(next) : next(result);
}

/** Converts the argument of one task. */
export class Argument {
  constructor(
    private readonly task: string,
    private readonly schema: StandardSchema | undefined,
  ) {}

  /** Returns the value to store. Throws a `TypeError` if the handler would not get what was sent. */
  encode(argument: unknown = {}): { value: unknown } | Promise<{ value: unknown }> {
    if (argument === null) throw this.#refusal("the argument null would arrive as {}; put it into an object");
    const changes = isPlainJson(argument, false) ? [] : findChanges(argument, [], []);
    if (!this.schema) {
      if (changes[0]) throw this.#changed(changes[0]);
      return { value: argument };
    }
    for (const change of changes) {
      try {
        stringify(partAt(argument, change.path));
      } catch {
        throw this.#refusal(`${nameOf(change.path)} is ${change.what}, which cannot be written as JSON`);
      }
    }
    const text = stringify(argument);
    return validate(this.schema, parse(text), (result) => {
      if (result.issues) throw this.#refusal(issuesText(result.issues) + (changes[0] ? `; the schema gets JSON, in which ${nameOf(changes[0].path)} is not ${changes[0].what}` : ""));
      // The schema may have changed its input.
      const value = parse(text);
      const staysJson = ({ path }: Change) => {
        const [sent, arrived] = [partAt(value, path), partAt(result.value, path)];
        return typeof sent === typeof arrived && typeof arrived !== "bigint" && !strangeness(arrived);
      };
      const change = changes.find(staysJson);
      if (change) throw this.#changed(change);
      return { value };
    });
  }

  /** Returns the handler's argument. Throws `Reject` if the job's value does not fit, because no retry would help. */
  decode(stored: unknown): { value: unknown } | Promise<{ value: unknown }> {
    const value = stored ?? {};
    if (typeof value === "symbol" || ArrayBuffer.isView(value)) throw new Reject(`task ${this.task}: the job's value is not JSON`);
    if (!this.schema) return { value };
    return validate(this.schema, value, (result) => {
      if (result.issues) throw new Reject(`task ${this.task}: ${issuesText(result.issues)}`);
      return result;
    });
  }

  /** Throws if the task needs an argument. An asynchronous schema cannot tell at once, and passes. */
  checkOptional(): void {
    const result = this.schema?.["~standard"].validate({});
    if (result && isPending(result)) result.then(undefined, () => {});
    else if (result?.issues) throw new TypeError(`cron submits no argument, but ${issuesText(result.issues)}`);
  }

  #changed({ path, what }: Change): TypeError {
    return this.#refusal(`${nameOf(path)} is ${what}, which JSON would not keep; convert it, or give the task an input schema that turns its JSON back`);
  }

  #refusal(reason: string): TypeError {
    return new TypeError(`task ${this.task}: ${reason}`);
  }
}
