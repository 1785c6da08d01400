// When and how the command's processes end.

import { log } from "./log.js";

/** The terminal and npm each pass on one Ctrl-C. */
const SAME_SIGNAL_WITHIN = 1000;
/** Taken before the app loads, which the parent may not outlast. */
const PARENT = process.ppid;
const PARENT_POLL_INTERVAL = 250;

export const STOP_SIGNALS = ["SIGINT", "SIGTERM"] as const;

/** Aborts when this process is told to stop. A second signal ends the process. */
export function stopSignal(hasReloader: boolean): AbortSignal {
  const stop = new AbortController();
  let firstAt: number | undefined;
  for (const name of STOP_SIGNALS) {
    process.on(name, () => {
      stop.abort();
      if (performance.now() - (firstAt ??= performance.now()) < SAME_SIGNAL_WITHIN) return;
      log("ending at once; running jobs return when their locks expire");
      process.exit(1);
    });
  }
  if (hasReloader) {
    process.on("disconnect", () => stop.abort());
    if (!process.connected) stop.abort();
  }
  // npm sends its signals to a shell, which may end without passing them on.
  if (process.env.npm_lifecycle_event) {
    setInterval(() => process.ppid !== PARENT && stop.abort(), PARENT_POLL_INTERVAL).unref();
  }
  return stop.signal;
}

/** The app's connections and timers would keep the process alive. */
export async function exit(code: number): Promise<never> {
  await Promise.all([process.stdout, process.stderr].map((stream) => new Promise((resolve) => stream.write("", resolve))));
  process.exit(code);
}

export const howItEnded = (code: number | null, signal: string | null): string => (signal ? `was killed by ${signal}` : `exited with code ${code}`);
