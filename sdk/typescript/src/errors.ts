import type * as wire from "./wire.js";

/** A node's error code, or one that the client raises itself. */
export type ErrorCode = wire.Code | "connection_failed" | "timeout" | "unexpected_response" | "buffer_full" | "invalid_signature";

interface Details {
  code: ErrorCode;
  outcome: wire.Outcome;
  retryable: boolean;
  status?: number | undefined;
  problem?: wire.Problem | undefined;
  cause?: unknown;
}

/** A failed operation. Invalid arguments raise `TypeError` or `RangeError` instead. */
export class PilgrimageError extends Error {
  override name = "PilgrimageError";
  readonly code: ErrorCode;
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** Whether the operation had an effect, counting all of its attempts. */
  outcome: wire.Outcome;
  /** Whether the same operation may succeed later. */
  readonly retryable: boolean;
  /** The node's problem document, with members such as `start_offset`. */
  readonly problem: wire.Problem | undefined;

  constructor(message: string, details: Details) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = details.code;
    this.status = details.status;
    this.outcome = details.outcome;
    this.retryable = details.retryable;
    this.problem = details.problem;
  }
}

/** The node refuses the request or a record as it is. */
export class InvalidError extends PilgrimageError {
  override name = "InvalidError";
}

/** The request conflicts with the cluster's state. */
export class ConflictError extends PilgrimageError {
  override name = "ConflictError";
}

/** No node responded, or the cluster could not serve the request in time. */
export class UnavailableError extends PilgrimageError {
  override name = "UnavailableError";
}

/** The credentials are missing or invalid (401), or lack a permission (403). */
export class AuthError extends PilgrimageError {
  override name = "AuthError";
}

/** The topic, partition, group or queue does not exist. */
export class NotFoundError extends PilgrimageError {
  override name = "NotFoundError";
}

/** A push delivery is not authentic, or too old. */
export class SignatureError extends PilgrimageError {
  override name = "SignatureError";

  constructor(message: string) {
    super(message, { code: "invalid_signature", outcome: "refused", retryable: false });
  }
}

/** Makes `instanceof` recognise objects from another copy of this package: a program can load both the ES module and CommonJS. */
export function shareClasses(classes: Record<string, new (...parameters: never[]) => object>): void {
  for (const [name, Class] of Object.entries(classes)) {
    const mark = Symbol.for(`pilgrimage.${name}`);
    Object.defineProperty(Class.prototype, mark, { value: true });
    Object.defineProperty(Class, Symbol.hasInstance, {
      value(this: unknown, value: unknown) {
        // A program's own subclasses inherit this method.
        return this === Class ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
      },
    });
  }
}

shareClasses({ PilgrimageError, InvalidError, ConflictError, UnavailableError, AuthError, NotFoundError, SignatureError });

export function hasCode(error: unknown, ...codes: ErrorCode[]): error is PilgrimageError {
  return error instanceof PilgrimageError && codes.includes(error.code);
}

export function withMessage(error: PilgrimageError, message: string): PilgrimageError {
  const Kind = error.constructor as typeof PilgrimageError;
  return new Kind(message, error);
}

/** The same error with the version that the client needs, for a refusal that an older node gives. */
export function withNeededVersion(error: PilgrimageError, advice = ""): PilgrimageError {
  return withMessage(error, `${error.message}; this client needs nodes of version 0.8.0 or later${advice}`);
}

export const lockLost = (message: string): PilgrimageError => new PilgrimageError(message, { code: "lock_lost", outcome: "refused", retryable: false });

export const timeoutError = (timeout: number): Error => Object.assign(new Error(`the job ran longer than its timeout of ${timeout} ms`), { name: "TimeoutError" });

function classOf(status: number): typeof PilgrimageError {
  if (status === 401 || status === 403) return AuthError;
  if (status === 404) return NotFoundError;
  if (status === 409 || status === 412) return ConflictError;
  if (status === 408 || status === 429 || status >= 500) return UnavailableError;
  return [400, 413, 415, 416, 422, 431].includes(status) ? InvalidError : PilgrimageError;
}

/** The error for a response that the client cannot use: a node's problem document, or a proxy's page. */
export function responseError(what: string, status: number, body: string): PilgrimageError {
  const Kind = classOf(status);
  let problem: wire.Problem | undefined;
  try {
    problem = JSON.parse(body);
  } catch {
    // Reported below, with the start of the body.
  }
  if (typeof problem?.code !== "string" || typeof problem.outcome !== "string") {
    // Only a node can say that something does not exist.
    const Unexpected = Kind === NotFoundError ? PilgrimageError : Kind;
    return new Unexpected(`${what}: unexpected response with status ${status}: ${body.slice(0, 200)}`, {
      code: "unexpected_response",
      status,
      outcome: status >= 400 && status < 500 ? "refused" : "unknown",
      retryable: status === 408 || status === 429 || status >= 500,
    });
  }
  const { code, outcome, retryable } = problem;
  return new Kind(`${what}: ${problem.detail}`, { code, status, outcome, retryable, problem });
}

/** The error for a request without a response. Only some runtimes say whether it was sent. */
export function connectionError(what: string, cause: unknown): UnavailableError {
  const inner = ((cause as Error | undefined)?.cause ?? cause ?? {}) as { code?: unknown; message?: string };
  const code = String(inner.code ?? "");
  const unsent = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$|CERT|UNABLE_TO_VERIFY/.test(code);
  const outcome = unsent ? "refused" : "unknown";
  return new UnavailableError(`${what}: ${inner.message || code}`, { code: "connection_failed", outcome, retryable: true, cause });
}
