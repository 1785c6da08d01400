// The command line.

import { parseArgs } from "node:util";
import { integer } from "../options.js";
import { milliseconds } from "../time.js";

export const USAGE = `Usage: pilgrimage-client work FILE[:EXPORT] [OPTIONS]

Runs the tasks of the app that FILE exports as EXPORT, or else as \`app\` or its default.

  --concurrency N            Run up to N jobs of each queue at once in this process. 1 means --processes 1.
                             A handler that blocks the event loop keeps its job, but holds up other jobs and signals.
                             If it outlasts its timeout by a minute, or by the timeout if that is longer, the process ends
  --processes N              Run the jobs of each queue in N child processes, one job at a time in each.
                             A timeout then ends any handler, and a crash fails only its own job. Default: 1
  --max-jobs-per-process N   Replace a child process after N jobs
  --queue NAME               Work only this queue. Can be repeated. Default: all of the app's
  --grace DURATION           How long running jobs may continue at a stop. Default: 20s, and 0s with --reload
  --reload                   Restart when a source file changes, for development
  --verbose                  Log each job, and not only those that fail
  --help                     Print this text

SIGTERM and Ctrl-C stop the worker gracefully. A second one ends it, unless its own event loop is blocked.
TypeScript with JSX or enums needs a loader: NODE_OPTIONS="--import tsx".`;

/** A mistake whose message says all, so that no stack is printed. */
export class UsageError extends Error {}

export interface Options {
  /** FILE[:EXPORT] */
  target: string;
  concurrency: number;
  processes: number | undefined;
  maxJobsPerProcess: number;
  queues: string[] | undefined;
  grace: number | undefined;
  reload: boolean;
  verbose: boolean;
}

const PROCESSES_MAX = 1000;

function count(name: string, text: string | undefined, max: number): number | undefined {
  if (text === undefined) return undefined;
  if (!/^\d+$/.test(text)) throw new Error(`${name} must be a number, not ${JSON.stringify(text)}`);
  return integer(name, Number(text), 1, max);
}

function duration(name: string, text: string | undefined): number | undefined {
  // The library's numbers are milliseconds, and Python's are seconds.
  if (text !== undefined && /^[\d.]+$/.test(text) && text !== "0") throw new Error(`${name} needs a unit, as in ${text}s`);
  return text === undefined ? undefined : milliseconds(name, text === "0" ? 0 : text);
}

function parse(args: string[]): Options | "help" {
  const [text, flag] = [{ type: "string" }, { type: "boolean" }] as const;
  const { values, positionals } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      concurrency: text,
      processes: text,
      "max-jobs-per-process": text,
      queue: { ...text, multiple: true },
      grace: text,
      reload: flag,
      verbose: flag,
      help: { ...flag, short: "h" },
    },
  });
  if (values.help) return "help";
  const [verb, target, ...rest] = positionals;
  if (verb !== "work" || !target || rest.length > 0) throw new Error("expected `work FILE[:EXPORT]`");
  if (values.processes && values.concurrency) throw new Error("give either --processes or --concurrency, because a child process runs one job at a time");
  const concurrency = count("--concurrency", values.concurrency, 10_000) ?? 1;
  // One job at a time gains nothing from this process, whose locks and signals a handler could block.
  const hasChildren = concurrency === 1;
  if (values["max-jobs-per-process"] && !hasChildren) throw new Error("--max-jobs-per-process needs --processes");
  return {
    target,
    concurrency,
    processes: hasChildren ? (count("--processes", values.processes, PROCESSES_MAX) ?? 1) : undefined,
    maxJobsPerProcess: count("--max-jobs-per-process", values["max-jobs-per-process"], Number.MAX_SAFE_INTEGER) ?? Infinity,
    queues: values.queue,
    grace: duration("--grace", values.grace) ?? (values.reload ? 0 : undefined),
    reload: values.reload ?? false,
    verbose: values.verbose ?? false,
  };
}

export function parseOptions(args: string[]): Options | "help" {
  try {
    return parse(args);
  } catch (error) {
    throw new UsageError(`${(error as Error).message}; see --help`);
  }
}
