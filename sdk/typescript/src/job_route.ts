// The route that submits jobs and streams their endings.

import { PilgrimageError, responseError, withMessage, withNeededVersion } from "./errors.js";
import type { Lines } from "./lines.js";
import type { Call, Transport } from "./transport.js";

export interface JobResponse {
  /** Those of the new jobs. */
  ids: string[];
  /** The later lines. The caller must read them to their end, or abort them. */
  lines: Lines;
}

/** Returns at the response's first line. */
export async function postJobs(transport: Transport, queuePath: string, call: Call): Promise<JobResponse> {
  try {
    const { what, status, lines } = await transport.send("POST", `${queuePath}/jobs`, { ...call, streams: "lines" });
    const ids = lines && idsIn(await lines.first);
    if (ids) return { ids, lines };
    lines?.abort();
    throw responseError(what, status, "the body is not NDJSON that begins with the ids");
  } catch (error) {
    if (error instanceof PilgrimageError && lacksPriorities(error)) throw withMessage(error, `${error.message}; unique, expires and priority need nodes of version 0.9.0 or later`);
    if (!(error instanceof PilgrimageError && lacksRoute(error))) throw error;
    throw withNeededVersion(error, ", and share: false if a proxy or a mock lacks this route");
  }
}

const lacksRoute = ({ problem, code, status }: PilgrimageError): boolean =>
  problem ? code === "method_not_allowed" || code === "route_not_found" : [200, 403, 404, 405, 501].includes(status ?? 0);

const lacksPriorities = ({ status, problem }: PilgrimageError): boolean => status === 400 && !!problem?.detail?.includes("unknown field `priority`");

function idsIn(line: string): string[] | undefined {
  try {
    const { ids } = JSON.parse(line);
    return Array.isArray(ids) ? ids : undefined;
  } catch {
    return undefined;
  }
}
