// W3C Trace Context, if the program has set up OpenTelemetry.

type Carrier = Record<string, string>;

interface Span {
  recordException(error: unknown): void;
  setStatus(status: { code: number }): void;
  end(): void;
}

/** What an OpenTelemetry SDK registers, so that all copies of `@opentelemetry/api` 1.x share it. */
interface Registered {
  trace?: { getTracer(name: string): { startActiveSpan<T>(name: string, options: object, run: (span: Span) => T): T } };
  context?: { active(): unknown; with<T>(context: unknown, run: () => T): T };
  propagation?: {
    inject(context: unknown, carrier: Carrier, setter: object): void;
    extract(context: unknown, carrier: Carrier, getter: object): unknown;
  };
}

const CONSUMER_SPAN = 4;
const ERROR_STATUS = 2;
const KEY = Symbol.for("opentelemetry.js.api.1");
// Read here and not imported: an optional import is asynchronous, and bundlers fail on a missing package.
const registered = () => (globalThis as { [KEY]?: Registered })[KEY] ?? {};

// Baggage is left out, because it would be stored with every record.
export const isTraceHeader = (name: string) => /^trace(parent|state)$/i.test(name);
const setter = {
  set(carrier: Carrier, name: string, value: string) {
    if (isTraceHeader(name) && value) carrier[name] = value;
  },
};
const getter = { keys: Object.keys, get: (carrier: Carrier, name: string) => carrier[name] };

export const hasOpenTelemetry = (): boolean => registered().context !== undefined && registered().propagation !== undefined;

/** The headers of the active span. */
export function currentTrace(): Carrier {
  const { context, propagation } = registered();
  const carrier: Carrier = {};
  if (context) propagation?.inject(context.active(), carrier, setter);
  return carrier;
}

/** Returns a function that calls another in the span that is active now, if there is an SDK. */
export function currentScope(): (<T>(run: () => T) => T) | undefined {
  const { context } = registered();
  const active = context?.active();
  return context && ((run) => context.with(active, run));
}

/** Calls `run` with the span that wrote a record as the parent of new spans. */
export function inTraceOf<T>(record: { rawHeaders: Array<[string, unknown]> }, run: () => T): T {
  const { context, propagation } = registered();
  if (!context || !propagation) return run();
  const carrier: Carrier = {};
  for (const [name, value] of record.rawHeaders) if (typeof value === "string") setter.set(carrier, name.toLowerCase(), value);
  return context.with(propagation.extract(context.active(), carrier, getter), run);
}

/** Calls `run` in a new span, if there is an SDK. The span records an error only if `isFailure` holds for it. */
export function inSpan(name: string, attributes: Record<string, string>, run: () => unknown, isFailure: (error: unknown) => boolean): unknown {
  const tracer = registered().trace?.getTracer("pilgrimage-client");
  if (!tracer) return run();
  return tracer.startActiveSpan(name, { kind: CONSUMER_SPAN, attributes }, async (span) => {
    try {
      return await run();
    } catch (error) {
      if (isFailure(error)) {
        span.recordException(error ?? String(error));
        span.setStatus({ code: ERROR_STATUS });
      }
      throw error;
    } finally {
      span.end();
    }
  });
}
