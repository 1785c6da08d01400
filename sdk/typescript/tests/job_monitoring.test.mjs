import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { describe, test } from "node:test";
import { compileFunction } from "node:vm";
import { Client, Snooze } from "pilgrimage-client";
import { untilStopped } from "./job_support.mjs";
import { start, stopClock, stopNodesAfterwards, until } from "./support.mjs";

const require = createRequire(`${process.env.OPENTELEMETRY}/`);
const Sentry = require("@sentry/node");
const { SpanStatusCode, trace } = require("@opentelemetry/api");
const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = require("@opentelemetry/sdk-trace-node");

describe("Sentry and OpenTelemetry", () => {
  stopNodesAfterwards();

  test("with the README's hook, the scope, span and error of concurrent jobs stay apart, also after a timeout", async (t) => {
    const { url } = await start(["--partitions", "1"]);
    const [events, exporter] = [[], new InMemorySpanExporter()];
    const send = async ([, items]) => (events.push(...items.filter(([{ type }]) => type === "event").map(([, event]) => event)), {});
    Sentry.init({ dsn: `${url.replace("//", "//key@")}/1`, transport: () => ({ send, flush: async () => true }), defaultIntegrations: false, integrations: [Sentry.openTelemetryIntegration()] });
    new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
    const tracer = trace.getTracer("test");

    const client = new Client(url);
    await client.queue("ai").configure({ maxDeliveries: 1, lock: "1h" });
    let unblock;
    const unblocked = new Promise((resolve) => (unblock = resolve));
    const handlers = { fails: () => Promise.reject(new RangeError("no")), succeeds() {}, breaks: () => Promise.reject(new TypeError("no")), stops: untilStopped, hangs: () => unblocked };
    const reported = { fails: ["RangeError"], succeeds: [], breaks: ["TypeError"], stops: ["TimeoutError"], hangs: ["Error", "TimeoutError"] };
    const submits = {};
    for (const key in handlers) submits[key] = await tracer.startActiveSpan("submit", (span) => client.jobs("ai").submit(1, { key }).then(() => span.spanContext()));

    // One acquire brings all five, and all begin before any goes on.
    stopClock(t);
    let begun = 0;
    const answer = async (job) => {
      Sentry.addBreadcrumb({ message: job.key });
      await begun++;
      assert.equal(begun, 5);
      return handlers[job.key](job);
    };
    const stop = new AbortController();
    const given = { Client, Sentry, Snooze, SpanStatusCode, tracer, url, answer, timeout: 100, signal: stop.signal };
    const [, example] = readFileSync("node_modules/pilgrimage-client/REFERENCE.md", "utf8").match(/^```javascript\n(.*?)^```/ms);
    const working = compileFunction(`return (async () => { ${example} })()`, Object.keys(given))(...Object.values(given));
    await until("five spans and five errors", () => exporter.getFinishedSpans().length === 5 && events.length >= 5).finally(() => (unblock(), stop.abort(), working));

    for (const [key, errors] of Object.entries(reported)) {
      const span = exporter.getFinishedSpans().find(({ parentSpanContext }) => parentSpanContext?.spanId === submits[key].spanId);
      assert.deepEqual(span.events.map(({ attributes }) => attributes["exception.type"]), errors.slice(-1));
      const described = ({ exception, breadcrumbs, contexts }) => [exception.values[0].type, breadcrumbs.map(({ message }) => message), contexts.trace.trace_id, contexts.trace.span_id];
      assert.deepEqual(events.filter(({ user }) => user?.id === key).map(described).sort(), errors.map((type) => [type, [key], submits[key].traceId, span.spanContext().spanId]));
    }
  });
});
