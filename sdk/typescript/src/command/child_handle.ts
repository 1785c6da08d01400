// A child process, as its worker sees it.

import { type ChildProcess, fork } from "node:child_process";
import type { Attempt } from "../job_attempt.js";
import type { Conclusion } from "../job_handling.js";
import type { JobProcess } from "../job_processes.js";
import { Snooze } from "../outcomes.js";
import { after } from "../time.js";
import { type ChildTerms, type FromChild, fromPlain, HAS_GROUPS, type LastWords, type ToChild } from "./protocol.js";
import { howItEnded } from "./stops.js";

const START_TIMEOUT = 120_000;
/** How long a child has to finish its writes before it is killed. */
const END_TIMEOUT = 5000;

export class ChildHandle implements JobProcess {
  /** Resolves with whether it has loaded the app. */
  readonly ready: Promise<boolean>;
  /** Resolves with how it has ended. */
  readonly ended: Promise<string>;
  readonly #process: ChildProcess;
  #running: { attempt: Attempt; resolve: (ending: Conclusion | Error) => void } | undefined;
  #isDoomed = false;
  #lastWords: LastWords | undefined;
  /** How long it took to send the running job, which matters for a large one. */
  #sendTime = 0;

  constructor(
    terms: ChildTerms,
    /** Set if it replaces a child that the app's own code has ended. It then takes no job until it has shown that it lasts without one. */
    readonly isOnTrial: boolean,
    /** Called when it can take another job. */
    private readonly onFree: (duration: number) => void,
  ) {
    // A group of its own keeps Ctrl-C away, and lets a kill reach the programs that a handler has started.
    this.#process = fork(new URL("./child.js", import.meta.url), [JSON.stringify(terms)], { detached: HAS_GROUPS, serialization: "advanced", stdio: ["ignore", "inherit", "inherit", "ipc"] });
    this.ended = new Promise((resolve) => {
      this.#process.on("exit", () => this.#killGroup());
      this.#process.on("error", (error) => resolve(`could not be started (${error.message})`));
      this.#process.on("close", (code, signal) => {
        const error = this.#lastWords?.error;
        resolve(howItEnded(code, signal) + (error === undefined ? "" : ` after the uncaught error ${JSON.stringify(error)}`));
      });
    });
    void this.ended.then((how) => this.#running?.resolve(this.#endingAfterCrash(how)));
    this.ready = new Promise((resolve) => {
      this.#process.on("message", (message: FromChild | null) => (message?.pilgrimage === "ready" ? resolve(true) : this.#onMessage(message)));
      void this.ended.then(() => resolve(false));
    });
    void this.ready.then(after(START_TIMEOUT, () => this.kill()));
  }

  get isBusy(): boolean {
    return this.#running !== undefined;
  }

  /** Whether code that no job has started has ended it. */
  get isEndedByApp(): boolean {
    return this.#lastWords?.culprit === "app";
  }

  run(attempt: Attempt): Promise<Conclusion | Error> {
    attempt.onInterrupt = (error, reason) => {
      const { name, message } = error as Error;
      if (reason === "timeout") this.kill();
      else this.#send({ pilgrimage: "stop", reason, name, message });
    };
    return new Promise((resolve) => {
      this.#running = { attempt, resolve };
      this.#send({ pilgrimage: "run", message: attempt.message, failures: attempt.facts.failures, isLastAttempt: attempt.job.isLastAttempt ?? false });
      this.#sendTime = performance.now() - attempt.startedAt;
    });
  }

  kill(): void {
    this.#isDoomed = true;
    if (this.#process.exitCode === null && this.#process.signalCode === null) this.#killGroup();
  }

  /** For a child that runs no job. */
  end(): void {
    this.#send({ pilgrimage: "end" });
    void this.ended.then(after(END_TIMEOUT, () => this.kill()));
  }

  #endingAfterCrash(how: string): Conclusion | Error {
    // A job can also cause an error in a connection that the app has opened. After a trial it gets the blame, or it would be snoozed for ever.
    if (this.#lastWords?.culprit === "earlier job" || (this.isEndedByApp && !this.isOnTrial)) return { result: new Snooze() };
    return Object.assign(new Error(`the job's process ${how}`), { name: "CrashError", stack: this.#lastWords?.stack });
  }

  #killGroup(): void {
    const { pid } = this.#process;
    try {
      if (pid) process.kill(HAS_GROUPS ? -pid : pid, "SIGKILL");
    } catch {
      // Nothing is left of it.
    }
  }

  #send(message: ToChild): void {
    // The callback takes the error of a child that has died, which `ended` reports.
    this.#process.send(message, () => {});
  }

  #onMessage(message: FromChild | null): void {
    if (message?.pilgrimage === "exiting") this.#lastWords = message;
    if (!this.#running || this.#isDoomed) return;
    const { attempt, resolve } = this.#running;
    if (message?.pilgrimage === "progress") {
      const { number } = message;
      // A refusal interrupts the attempt, and the child learns of it from that.
      attempt.progress(message.text).then(() => this.#send({ pilgrimage: "buffered", number }), () => {});
    } else if (message?.pilgrimage === "ended") {
      this.#running = attempt.onInterrupt = undefined;
      resolve({ result: fromPlain(message.result), stack: message.stack });
      this.onFree(this.#sendTime + message.duration);
    }
  }
}
