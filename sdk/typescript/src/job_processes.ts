// What a worker needs of child processes. Only the command has them, so that other hosts see no module of Node.js.

import type { Attempt } from "./job_attempt.js";
import type { Conclusion } from "./job_handling.js";

export interface JobProcess {
  /** Runs the handler and its hook. It resolves with an error if the job has ended its process, and never rejects. */
  run(attempt: Attempt): Promise<Conclusion | Error>;
  kill(): void;
}

export interface JobProcesses {
  /** Resolves when all are ready, or `stopping` has aborted. It calls `onChange` when one is ready later, and at the stop, and `onBroken` if they cannot run the app. */
  start(stopping: AbortSignal, onChange: () => void, onBroken: (error: Error) => void): Promise<void>;
  /** How many jobs may run or wait for a process. */
  capacity(): number;
  /** Whether so many jobs wait for a process that a request can be put off. */
  isStocked(isAcquiring: boolean): boolean;
  /** Reserves a process for one `run`. Resolves with nothing if none is free soon, so that the job must go back. */
  take(): Promise<JobProcess | undefined>;
  close(): Promise<void>;
}
