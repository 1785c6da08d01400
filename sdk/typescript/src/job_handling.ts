// Runs a handler within its hook, and turns how they end into a result or a verdict.

import type { Verdict } from "./acknowledgements.js";
import { PilgrimageError } from "./errors.js";
import type { Ending, Execution, RunningJob } from "./job_attempt.js";
import type { JobPolicy } from "./job_policy.js";
import { Spawn } from "./job_spawn.js";
import { stringifyOutput } from "./json.js";
import { described, firstReason, isFailure, outcomeOf, type Reject, type Retry, shortened, type Snooze, withReason } from "./outcomes.js";
import { stackTrace } from "./stack_trace.js";
import { inTraceOf } from "./trace.js";

/** Calls `run` once. That runs the handler, and rejects after its error has gone to `onError`, or with the reason of the job's signal. */
export type JobHook<T = unknown> = (job: RunningJob<T>, run: () => Promise<unknown>) => unknown;

export interface Conclusion {
  /** The field `value` or `error` of the job's result or the fields of its spawn as JSON text, or else a verdict. */
  result: string | Verdict;
  stack?: string | undefined;
}

type Outcome = Conclusion & ({ value: unknown } | { error: unknown });

/** What differs between a worker and its child process. */
export interface HandlingHost<E> {
  report(error: unknown): void;
  isExpected: JobPolicy["isExpected"];
  /** The verdict on an execution that was told to stop. */
  afterInterruption(execution: E): Verdict;
  /** What is stored in place of a value that is not JSON. */
  withoutValue(execution: E, cause: unknown): string;
}

/** Callers see it, and the message of a request's error has the node's address. */
export const detailOf = (error: unknown): string => (error instanceof PilgrimageError ? (error.problem?.detail ?? error.code) : described(error));

const errorField = (reason: string): string => `"error":${JSON.stringify(shortened(reason))}`;

/** Reports why a job gets no result, and returns the field that says so. */
export function resultError(report: (error: unknown) => void, execution: Execution, cause: unknown): string {
  const reason = `the result cannot be stored: ${detailOf(cause)}`;
  report(execution.labelled(new Error(`the job ${execution.id} has succeeded, but ${reason}`, { cause })));
  return errorField(reason);
}

/** A node stores a stack only with a reason. */
const verdictOn = (thrown: unknown): Retry | Snooze | Reject => withReason(outcomeOf(thrown));

export class Handling<T, E extends Execution<T>> {
  constructor(
    private readonly handler: (execution: E) => Promise<unknown>,
    private readonly around: JobHook<T> | undefined,
    private readonly host: HandlingHost<E>,
  ) {}

  run(execution: E): Promise<Conclusion> {
    return inTraceOf(execution.job, () => (this.around ? this.#runHook(execution, this.around) : this.#runHandler(execution)));
  }

  async #runHandler(execution: E): Promise<Outcome> {
    let running: Promise<unknown> | undefined;
    const ending = await execution.run(() => (running = execution.isInterrupted ? undefined : this.handler(execution)));
    if (!ending) execution.abandoned = running?.catch(() => {});
    return this.#conclude(execution, ending);
  }

  async #runHook(execution: E, around: JobHook<T>): Promise<Outcome> {
    let handling: Promise<Outcome> | undefined;
    let mayRun = true;
    const runOnce = async () => {
      if (!mayRun) throw new Error("around may call run only once, and only before it has ended");
      mayRun = false;
      const outcome = await (handling = this.#runHandler(execution));
      if ("error" in outcome) throw outcome.error;
      return outcome.value;
    };
    const run = () => {
      const running = runOnce();
      // A failed job must not end a process whose hook does not await it.
      running.catch(() => {});
      return running;
    };
    const ending = await execution.run(() => around(execution.job, run));
    mayRun = false;
    const thrown = ending && "error" in ending ? ending : undefined;
    const outcome = await handling;
    if (!outcome) return this.#conclude(execution, ending && (thrown ?? { error: new Error("around has ended without calling run") }));
    if (!("error" in outcome)) return thrown || execution.isInterrupted ? this.#conclude(execution, ending) : outcome;
    if (!thrown || Object.is(thrown.error, outcome.error) || execution.isInterrupted) return outcome;
    // A hook may choose the verdict on the handler's error, but a failure of its own must not hide that error.
    if (!isFailure(thrown.error)) return { ...outcome, result: verdictOn(thrown.error) };
    this.host.report(execution.labelled(thrown.error));
    return outcome;
  }

  /** Reports a failure in the caller's context, which is that of the job. */
  #conclude(execution: E, ending: Ending | undefined): Outcome {
    if (!ending) this.host.report(execution.labelled(new Error(`the handler of the job ${execution.id} ignores its signal, and may still be running`)));
    if (!ending || execution.isInterrupted) return { error: execution.controller.signal.reason, result: this.host.afterInterruption(execution) };
    if ("error" in ending) {
      // Only a job that is done leaves no dead letter.
      if (this.host.isExpected(execution.facts, ending.error)) return { error: ending.error, result: errorField(firstReason(ending.error)) };
      if (isFailure(ending.error)) this.host.report(execution.labelled(ending.error));
      return { error: ending.error, result: verdictOn(ending.error), stack: stackTrace(ending.error) };
    }
    if (ending.value instanceof Spawn) return { value: ending.value, result: ending.value.fields };
    // The job would otherwise succeed without its children.
    if (execution.spawns > 0) return this.#conclude(execution, { error: new TypeError("the handler has called job.spawn, but not returned its result; write return job.spawn(…)") });
    try {
      return { value: ending.value, result: `"value":${stringifyOutput(ending.value)}` };
    } catch (error) {
      return { value: ending.value, result: this.host.withoutValue(execution, error) };
    }
  }
}
