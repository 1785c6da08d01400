// The route that submits jobs and streams their endings. Nodes before 0.8.0 lack it, and so may a gateway or a mock server.

import { hasCode, PilgrimageError } from "./errors.js";
import type { Lines } from "./lines.js";
import type { Call, Transport } from "./transport.js";

/** A cluster is upgraded node by node, so the route is tried again after this time. */
const PROBE_INTERVAL = 60_000;

export interface JobResponse {
  /** Those of the new jobs. */
  ids: string[];
  /** The later lines. The caller must read them to their end, or abort them. */
  lines: Lines;
}

export class JobRoute {
  #missingUntil = -Infinity;

  constructor(private readonly transport: Transport) {}

  get isUsable(): boolean {
    return this.#missingUntil <= performance.now() && this.transport.mayShare();
  }

  /** Returns at the response's first line, or with nothing if the older routes must be used. */
  async post(queuePath: string, call: Call): Promise<JobResponse | undefined> {
    if (!this.isUsable) return undefined;
    const onFailure = (error: PilgrimageError) => {
      if (!this.#showsAbsence(error)) return call.onFailure?.(error) ?? false;
      // The older route continues this call, so its retries must know of a possible effect.
      call.isUncertain = error.outcome === "unknown";
      return true;
    };
    try {
      const { lines } = await this.transport.send("POST", `${queuePath}/jobs`, { ...call, onFailure, streams: "lines" });
      const ids = lines && idsIn(await lines.first);
      if (ids) return { ids, lines };
      lines?.abort();
    } catch (error) {
      if (!(error instanceof PilgrimageError && this.#showsAbsence(error))) throw error;
    }
    this.#missingUntil = performance.now() + PROBE_INTERVAL;
    return undefined;
  }

  #showsAbsence(error: PilgrimageError): boolean {
    if (error.problem) return hasCode(error, "route_not_found", "method_not_allowed");
    return error.status === 501 || (!error.retryable && error.status !== 413);
  }
}

function idsIn(line: string): string[] | undefined {
  try {
    const { ids } = JSON.parse(line);
    return Array.isArray(ids) ? ids : undefined;
  } catch {
    return undefined;
  }
}
