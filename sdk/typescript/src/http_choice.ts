// Chooses between `fetch` and `node:http`. The choice is made for each request, because a test can install a mock at any time.

import { type Fetch, fetchHttp, type Http } from "./http.js";
import { builtinLoader } from "./node_builtins.js";
import { nodeHttp } from "./node_http.js";
import { hasOpenTelemetry } from "./trace.js";

/** Where Node.js and the package undici keep the dispatcher of `fetch`, in the two versions of its interface. */
const DISPATCHERS = [Symbol.for("undici.globalDispatcher.1"), Symbol.for("undici.globalDispatcher.2")];
/** Where instrumentations observe requests. */
const FETCH_CHANNEL = "undici:request:create";
const HTTP_CHANNEL = "http.client.request.created";

function remembered(check: (value: object) => boolean): (value: object) => boolean {
  const known = new WeakMap<object, boolean>();
  return (value) => known.get(value) ?? known.set(value, check(value)).get(value)!;
}

// Nothing else tells a built-in function from one that replaced it before this package was loaded. Any doubt keeps `fetch`.
// In a sandbox such as Jest's, the function is from another realm, whose dispatcher cannot be seen.
const builtIn = (source: RegExp) => remembered((value) => value instanceof Function && source.test(Function.prototype.toString.call(value)));
const isFetchOfNode = builtIn(/^function fetch\([^]*require\('internal\/deps\/undici\/undici'\)/);
const isRequestOfNode = builtIn(/^function request\([^]*\bClientRequest\b/);
const isTimerOfNode = builtIn(/^function setTimeout\([^]*\bnew Timeout\(/);

/** Whether it is an `Agent` without options or interceptors, as the first use of `fetch` creates it. */
const isPlainAgent = remembered((agent) => {
  const field = (name: string): unknown => Reflect.get(agent, Object.getOwnPropertySymbols(agent).find((it) => it.description === name) ?? name);
  const [options, factory] = [field("options"), field("factory")];
  if (agent.constructor?.name !== "Agent" || field("dispatch") !== Object.getPrototypeOf(agent).dispatch) return false;
  return (factory as Fetch | undefined)?.name === "defaultFactory" && !!options && Object.values(options).every((it) => it === undefined || it === Infinity);
});

/** A proxy, a mock or a certificate for `fetch` is a dispatcher. `NODE_USE_ENV_PROXY` installs one too. */
function hasPlainDispatcher(): boolean {
  return DISPATCHERS.every((key) => {
    const dispatcher = (globalThis as Record<symbol, object | undefined>)[key];
    // This wrapper only forwards to the dispatcher of version 2.
    return !dispatcher || isPlainAgent(dispatcher) || dispatcher.constructor?.name === "Dispatcher1Wrapper";
  });
}

const hasPlainFetch = (): boolean => typeof fetch === "function" && isFetchOfNode(fetch) && hasPlainDispatcher();

let channels: { hasSubscribers(name: string): boolean } | undefined;
const isObserved = (channel: string): boolean => (channels ??= builtinLoader()?.("node:diagnostics_channel"))?.hasSubscribers(channel) ?? false;

let isUntouched: ((isSecure: boolean) => boolean) | undefined;
/** All clients share its connections, as they would those of `fetch`. */
let standIn: Http | undefined;

/** Whether nothing in the program can tell `node:http` from `fetch`. */
function canStandIn(url: string): boolean {
  const load = builtinLoader();
  // Sockets would mix real timers with fake ones, which Sinon warns of.
  if (!load || !hasPlainFetch() || !isTimerOfNode(setTimeout)) return false;
  if (!isUntouched) {
    const http = load("node:http");
    // A mock of `node:http` has never seen our requests.
    isUntouched = (isSecure) => !isObserved(FETCH_CHANNEL) && isRequestOfNode((isSecure ? load("node:https") : http).request);
  }
  return isUntouched(url.startsWith("https:"));
}

/** A tracer gives each request its caller's context, which a record can carry itself only with OpenTelemetry. Fake timers would stall shared waits. */
const isUnaffected = (channel: string): boolean => isTimerOfNode(setTimeout) && (!isObserved(channel) || hasOpenTelemetry());

export interface HttpChoice {
  send: Http;
  /** Whether the program may have limited the number of connections. */
  mayBeLimited(): boolean;
  /** Whether nothing in the program can depend on a request for each call, as a mock does, or a wrapper that adds each caller's credentials. */
  isPlain(): boolean;
}

export function chooseHttp(options: { fetch?: Fetch | undefined; nodeHttp?: boolean | undefined }): HttpChoice {
  if (typeof (options.nodeHttp ?? false) !== "boolean") throw new TypeError("nodeHttp must be true or false");
  if (options.nodeHttp && options.fetch) throw new TypeError("give either fetch or nodeHttp");
  if (options.fetch) return { send: fetchHttp(options.fetch), mayBeLimited: () => true, isPlain: () => false };
  if (options.nodeHttp) {
    const send = nodeHttp("global");
    const modules = [builtinLoader()!("node:http"), builtinLoader()!("node:https")];
    const isPlain = () => modules.every(({ request }) => isRequestOfNode(request)) && isUnaffected(HTTP_CHANNEL);
    return { send, mayBeLimited: () => modules.some(({ globalAgent }) => globalAgent.maxSockets !== Infinity), isPlain };
  }
  const mayStandIn = options.nodeHttp !== false;
  return {
    send(url, request) {
      if (mayStandIn && canStandIn(url)) return (standIn ??= nodeHttp("own"))(url, request);
      if (typeof fetch === "undefined") throw new TypeError("this host has no fetch; pass one as the option fetch");
      return fetchHttp(fetch)(url, request);
    },
    mayBeLimited: () => !hasPlainDispatcher(),
    isPlain: () => hasPlainFetch() && isUnaffected(FETCH_CHANNEL),
  };
}
