// Finds the app that the command runs.

import { statSync } from "node:fs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import type { Client } from "../client.js";
import type { COMMAND, CommandPart, SharedWorkOptions } from "../work_together.js";
import { UsageError } from "./options.js";

/** It is recognised by its shape, because it may come from the other copy of this package. */
export interface App {
  client: Pick<Client, "close" | "jobs">;
  task: unknown;
  work(options: SharedWorkOptions & { queues: string[] | undefined; [COMMAND]: CommandPart }): Promise<void>;
}

type Exports = Partial<Record<string, unknown>>;

const isApp = (value: unknown): value is App => ["task", "work"].every((method) => typeof (value as Exports | undefined)?.[method] === "function");

export function locate(target: string): { file: string; name: string | undefined } {
  // The colon of a Windows drive is followed by a slash, which no export has.
  const [, path = target, name] = /^(.+):([^:/\\]+)$/.exec(target) ?? [];
  const file = resolve(path);
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) throw new UsageError(`there is no file ${file}`);
  return { file, name };
}

async function importFile(file: string): Promise<Exports> {
  try {
    return await import(pathToFileURL(file).href);
  } catch (error) {
    if ((error as NodeJS.ErrnoException | undefined)?.code !== "ERR_UNKNOWN_FILE_EXTENSION") throw error;
    throw new UsageError(`${(error as Error).message}; for JSX, install tsx and set NODE_OPTIONS="--import tsx"`);
  }
}

export async function loadApp(target: string): Promise<App> {
  const { file, name } = locate(target);
  const module = await importFile(file);
  // Node.js finds only some names of a CommonJS module. Its default has them all.
  const scopes: Exports[] = isApp(module.default) ? [module] : [module, Object(module.default)];
  const names = name ? [name] : ["app", "default"];
  const app = names.flatMap((each) => scopes.map((scope) => scope[each])).find(isApp);
  if (app) return app;
  const others = new Set(scopes.flatMap((scope) => Object.keys(scope).filter((each) => isApp(scope[each]))));
  const advice = others.size > 0 ? `name one of its apps, as in FILE:EXPORT: ${[...others].join(", ")}` : "export the result of `new Tasks(client)`";
  throw new UsageError(`${file} exports no app of tasks as ${names.join(" or ")}; ${advice}`);
}
