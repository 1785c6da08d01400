// Requests, with credentials, timeouts, failover and retries.

import { concat, isBytes, toBytes, toText } from "./bytes.js";
import { compress, isLoopback } from "./compression.js";
import { connectionError, NotFoundError, PilgrimageError, responseError, UnavailableError } from "./errors.js";
import { isEventStream } from "./event_stream.js";
import { IN_WORKERD } from "./host.js";
import { type HttpRequest, type HttpResponse, isSignalOfHost } from "./http.js";
import { chooseHttp, type HttpChoice } from "./http_choice.js";
import { stringify } from "./json.js";
import { hasLines, Lines } from "./lines.js";
import { onlyOptions, timeLimit } from "./options.js";
import { PendingWrites } from "./pending_writes.js";
import { Permits } from "./permits.js";
import { isSpoilt, parseResponse, RAW_VALUES, RecordList, refusesRawValues } from "./raw_values.js";
import { EXACT_VALUES } from "./records.js";
import { onAbort } from "./signals.js";
import { after, type Duration, milliseconds, sleep, Stopwatch } from "./time.js";

export interface ClientOptions {
  /** An API key, session token or OIDC token. A function is called before each request, and calls share one only if it gives them the same token. */
  token?: string | (() => string | Promise<string>) | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** How long a node has to respond to one attempt. Default: 30 s. */
  timeout?: Duration | undefined;
  /** For how long an operation is retried. Default: 60 s. */
  retryFor?: Duration | undefined;
  /** How long `close` waits for running handlers, except those of `jobs.work`, and then for the writes under way. Default: 20 seconds. */
  closeTimeout?: Duration | undefined;
  /** Whether large writes and responses are compressed. Default: yes, unless all URLs are loopback. */
  compress?: boolean | undefined;
  /** Receives the errors after which consumers continue. Default: `console.warn`. */
  onError?: ((error: unknown) => void) | undefined;
  /** Replaces the global `fetch`, for example to trust a private CA. */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
  /**
   * `true` sends requests with `node:http` and its global agents, which needs Node.js, and `false` with `fetch`.
   * Default: `node:http` with agents of its own, unless the program has replaced or configured `fetch`.
   */
  nodeHttp?: boolean | undefined;
  /**
   * Whether concurrent calls share requests, large binary values travel as raw bytes, and `submit` takes the route that also streams endings and checks the topic.
   * Default: yes in Node.js, unless the program has supplied, replaced or configured `fetch`, or has fake timers.
   */
  share?: boolean | undefined;
}

export interface Call {
  /** Parameters that are `undefined` or `false` are left out. */
  query?: Record<string, string | number | boolean | Uint8Array | undefined>;
  headers?: Record<string, string>;
  /** An object, a `RecordList`, or JSON text. */
  body?: object | string;
  /** Set if the body has records to store. It may then be compressed. */
  hasRecords?: boolean;
  /** Set if a second attempt could repeat the effect of the first. */
  unsafe?: boolean;
  /** Shorten the client's `timeout` and `retryFor`. */
  timeout?: number;
  retryFor?: number;
  /** When the last attempt must have ended, by `performance.now()`. */
  deadline?: number | undefined;
  /** How long the request asks the node to wait, which is added to the timeout. */
  wait?: number;
  /** Ends the retries, and the attempt in flight unless `finishAttempt` is set. */
  signal?: AbortSignal | undefined;
  finishAttempt?: boolean;
  /** Set if the caller bounds the number of such requests itself, so that they need no permit. */
  isBounded?: boolean;
  /** Wraps each attempt, which it may hold back. */
  inTurn?: <T extends { status: number | undefined }>(attempt: () => Promise<T>) => Promise<T>;
  /** Called before a retry if no attempt has had an effect. It may change `query` and `headers`. */
  onRefusal?: () => void;
  /** Called after each failed attempt. If it returns true, there is no retry. */
  onFailure?: (error: PilgrimageError) => boolean;
  /** Called for each response, whatever its status. */
  onResponse?: (headers: HttpResponse["headers"]) => void;
  /** What `callerToken` has just returned, for the first attempt. */
  token?: string | undefined;
  /** The kind of response that is returned before its end, as the reply's `stream` or `lines`. */
  streams?: "events" | "lines";
}

interface Reply {
  what: string;
  status: number;
  headers: HttpResponse["headers"];
  body: Uint8Array;
  /** The caller must abort it. Neither the timeout nor the call's signal does. */
  stream?: { body: ReadableStream<Uint8Array>; abort: () => void };
  /** Its first line has arrived. The timeout still ends it, but the call's signal does not. */
  lines?: Lines;
}

/** A body as it is sent, and the headers that describe it and the response. */
interface Content {
  body: HttpRequest["body"];
  format: Record<string, string>;
}

const RAW_PAGES = { ...EXACT_VALUES, accept: `${RAW_VALUES}, application/json` };
const NO_BODY = new Uint8Array();
const BACKOFF_MIN = 50;
const BACKOFF_MAX = 2000;

/**
 * Long polls and streams would keep a permit from short requests, and what has its own timeout keeps a lock or a session alive.
 * A submit that waits needs its permit only until its ids arrive. In workerd, one request cannot wait for another's.
 */
const needsPermit = (call: Call): boolean => !(IN_WORKERD || call.isBounded || call.timeout !== undefined || call.streams === "events" || (call.wait && !call.hasRecords));

function baseUrl(address: string): string {
  // Checked first, so that no message repeats a password.
  if (address.includes("@")) throw new TypeError("a URL must not contain credentials; use the options user and password");
  const invalid = () => new TypeError(`${JSON.stringify(address)} is not a node's URL, such as http://localhost:8080`);
  let url: URL;
  try {
    url = new URL(address.includes("://") ? address : `http://${address}`);
  } catch {
    throw invalid();
  }
  if (!/^https?:$/.test(url.protocol) || url.search || url.hash) throw invalid();
  return url.origin + url.pathname.replace(/\/+$/, "");
}

export function baseUrls(urls: string | readonly string[]): string[] {
  if (!urls?.length) throw new TypeError("give the URL of at least one node");
  return (typeof urls === "string" ? urls.split(",") : urls).map((url) => baseUrl(url.trim()));
}

export function bearer(token: string): Record<string, string> {
  const secret = token.trim();
  // The error of `fetch` would repeat the token.
  if (!/^[!-~]+$/.test(secret)) throw new TypeError("the token is empty, or has characters other than visible ASCII");
  return { authorization: `Bearer ${secret}` };
}

export function queryString(query: Call["query"] = {}): string {
  let text = "";
  for (const name in query) {
    const value = query[name];
    if (value === undefined || value === false) continue;
    // Positions stay short if their separators are not escaped.
    text += `${text ? "&" : "?"}${name}=${isBytes(value) ? value.toHex().replace(/../g, "%$&") : encodeURIComponent(value).replace(/%(2C|3A|40)/g, decodeURIComponent)}`;
  }
  return text;
}

async function compressed(content: Content): Promise<Content> {
  const body = content.body && (await compress(Array.isArray(content.body) ? concat(content.body) : content.body));
  return body ? { body, format: { ...content.format, "content-encoding": "gzip" } } : content;
}

function retryAfter(headers: Reply["headers"]): number {
  const text = headers.get("retry-after") ?? "0";
  return (/^\d+$/.test(text) ? Number(text) * 1000 : Math.max(Date.parse(text) - Date.now(), 0)) || 0;
}

export class Transport {
  readonly report: (error: unknown) => void;
  readonly retryFor: number;
  readonly writes = new PendingWrites();
  readonly #urls: string[];
  readonly #options: ClientOptions;
  readonly #http: HttpChoice;
  readonly #timeout: number;
  readonly #compress: boolean;
  readonly #permits = new Permits();
  /** The node in use. Any node serves any request, so it changes only after a failure. */
  #current = 0;
  #refusesRawValues = false;

  constructor(urls: string | readonly string[], options: ClientOptions) {
    onlyOptions(options, ["token", "user", "password", "timeout", "retryFor", "closeTimeout", "compress", "onError", "fetch", "nodeHttp", "share"]);
    this.#urls = baseUrls(urls);
    if ((options.user === undefined) !== (options.password === undefined)) throw new TypeError("give user and password together");
    if (options.token !== undefined && options.user !== undefined) throw new TypeError("give either a token, or user and password");
    if (!("fromBase64" in Uint8Array)) throw new TypeError("Uint8Array.fromBase64 is missing; upgrade to Node.js 26, or to a current browser");
    this.#options = { ...options };
    this.#http = chooseHttp(options);
    this.#timeout = timeLimit("timeout", options.timeout ?? "30s");
    this.retryFor = milliseconds("retryFor", options.retryFor ?? "60s");
    this.#compress = options.compress ?? !this.#urls.every((url) => isLoopback(new URL(url).hostname));
    if (typeof this.#compress !== "boolean") throw new TypeError("compress must be true or false");
    if (typeof (options.share ?? false) !== "boolean") throw new TypeError("share must be true or false");
    this.report = (error) => {
      try {
        (options.onError ?? console.warn)(error);
      } catch (failure) {
        console.warn(failure);
      }
    };
  }

  /** The URL of the node in use. */
  get url(): string {
    return this.#urls[this.#current]!;
  }

  get hasOwnFetch(): boolean {
    return this.#options.fetch !== undefined;
  }

  /** What another thread needs to send JSON as this client. */
  async access(): Promise<{ urls: string[]; headers: Record<string, string> }> {
    const { token } = this.#options;
    return { urls: this.#urls, headers: { ...this.#credentials(typeof token === "function" ? await token() : token), "content-type": "application/json" } };
  }

  mayLimitConnections(): boolean {
    return this.#http.mayBeLimited();
  }

  /** Ask for each call, because a test can install a mock at any time. */
  mayShare(): boolean {
    return this.#options.share ?? this.#http.isPlain();
  }

  /** For a read, a poll or an acquire. A client that shares nothing may talk to a mock, which knows only JSON. */
  pageHeaders(): Record<string, string> {
    return this.mayShare() && !this.#refusesRawValues ? RAW_PAGES : EXACT_VALUES;
  }

  /** How long after its first attempt a request may still be under way. */
  get longestCall(): number {
    return this.retryFor + this.#timeout;
  }

  /** Calls the option `token` if it is a function. */
  callerToken(): Promise<string> | undefined {
    const { token } = this.#options;
    return typeof token === "function" ? Promise.resolve(token()) : undefined;
  }

  async json<T>(method: string, path: string, call: Call = {}): Promise<T> {
    const { what, status, body } = await this.send(method, path, call);
    try {
      return parseResponse(body) as T;
    } catch {
      throw responseError(what, status, toText(body));
    }
  }

  /** The items of all pages. A page can be empty although more follow. */
  async list<Page extends { next_page_token?: string | null }, T>(path: string, itemsOf: (page: Page) => T[], query: Call["query"] = {}): Promise<T[]> {
    const items: T[] = [];
    let token: string | undefined;
    do {
      const page = await this.json<Page>("GET", path, { query: { ...query, limit: 1000, page_token: token } });
      items.push(...itemsOf(page));
      token = page.next_page_token ?? undefined;
    } while (token);
    return items;
  }

  async delete(path: string): Promise<void> {
    try {
      await this.send("DELETE", path);
    } catch (error) {
      // An attempt whose response was lost has deleted it.
      if (!(error instanceof NotFoundError && error.problem && error.outcome === "unknown")) throw error;
    }
  }

  /** Returns the first successful response, or throws the last error. */
  async send(method: string, path: string, call: Call = {}): Promise<Reply> {
    const stopwatch = new Stopwatch();
    try {
      return await this.#retry(method, path, call, stopwatch);
    } finally {
      stopwatch.stop();
    }
  }

  async #retry(method: string, path: string, call: Call, stopwatch: Stopwatch): Promise<Reply> {
    const compresses = call.hasRecords && this.#compress;
    let { body, format } = compresses ? await compressed(this.#content(call)) : this.#content(call);
    const retryFor = Math.min(call.retryFor ?? Infinity, this.retryFor);
    const timeLeft = () => (call.deadline ?? Infinity) - performance.now();
    let node = this.#current;
    let uncertain = false;
    let lastError: PilgrimageError | undefined;
    let silences = 0;
    let isRaw = format["content-type"] === RAW_VALUES || call.headers?.accept === RAW_PAGES.accept;
    const giveUpRawValues = async () => {
      const plain = this.#content(call, false);
      ({ body, format } = compresses ? await compressed(plain) : plain);
      if (call.headers?.accept === RAW_PAGES.accept) format.accept = "application/json";
      isRaw = false;
    };
    const limit = {
      timeout: () => Math.min(Math.max(retryFor, this.#timeout) - stopwatch.elapsed(), timeLeft()),
      error: (capacity: number) => {
        const message = `${method} ${this.url}${path}: timed out behind the ${capacity} requests that this client has in flight`;
        return lastError ?? new UnavailableError(message, { code: "timeout", outcome: "refused", retryable: true });
      },
    };
    for (let attempt = 1; ; attempt++) {
      // The node and the token are chosen late, because either can fail while an attempt waits for its turn.
      const ask = async () => {
        if (attempt === 1) node = this.#current;
        const url = this.#urls[node]!;
        const pinned = attempt === 1 ? call.token : undefined;
        const token = pinned ?? (typeof this.#options.token === "function" ? await this.callerToken() : this.#options.token);
        const headers = Object.assign({}, call.headers, this.#credentials(token), format);
        call.signal?.throwIfAborted();
        // A node that hangs must leave time for the others.
        const share = Math.max(timeLeft(), 0) / (attempt < this.#urls.length ? 2 : 1);
        const timeout = Math.min(Math.min(call.timeout ?? Infinity, this.#timeout) + (call.wait ?? 0), share);
        return await this.#attempt(`${method} ${url}${path}`, url + path + queryString(call.query), { method, headers, body }, call, timeout);
      };
      const permitted = () => {
        if (!needsPermit(call)) return ask();
        return lastError ? this.#permits.retry(ask, call.signal, limit) : this.#permits.firstAttempt(path, ask, call.signal, limit);
      };
      let reply = await (call.inTurn ? call.inTurn(permitted) : permitted());
      if (isRaw && !(reply instanceof PilgrimageError) && reply.status === 200 && isSpoilt(reply.body)) {
        this.#refusesRawValues = true;
        reply = connectionError(reply.what, new Error("a gateway has replaced or changed the response"));
      }
      if (!(reply instanceof PilgrimageError)) call.onResponse?.(reply.headers);
      if (!(reply instanceof PilgrimageError) && reply.status >= 200 && reply.status < 300) {
        if (attempt > 1) this.#current = node;
        // Reads are polled, and would repeat their warning.
        const warning = method !== "GET" && reply.headers.get("pilgrimage-warning");
        if (warning) console.warn(`${method} ${path}: ${warning}`);
        return reply;
      }

      const error = reply instanceof PilgrimageError ? reply : responseError(reply.what, reply.status, toText(reply.body));
      if (isRaw && refusesRawValues(error, format["content-type"] === RAW_VALUES)) {
        this.#refusesRawValues = true;
        await giveUpRawValues();
        continue;
      }
      // Some firewalls only close the connection.
      if (isRaw && (this.#refusesRawValues || (!error.problem && ++silences > 1))) await giveUpRawValues();
      if (uncertain && error.outcome === "refused") error.outcome = "unknown";
      uncertain = error.outcome === "unknown";
      const backoff = Math.min(BACKOFF_MIN * 2 ** Math.floor(attempt / this.#urls.length), BACKOFF_MAX) * (1 - Math.random() / 2);
      // A proxy's error page has a fixed Retry-After, which may outlast `retryFor`, a lock or a session.
      const longest = !error.problem && (error.status ?? 0) >= 500 ? BACKOFF_MAX : Infinity;
      const pause = Math.max(backoff, reply instanceof PilgrimageError ? 0 : Math.min(retryAfter(reply.headers), longest));
      const givesUp = call.onFailure?.(error) || !error.retryable || (uncertain && call.unsafe) || stopwatch.elapsed() + pause > retryFor || pause >= timeLeft();
      if (error.retryable && (error.status ?? 500) >= 500) {
        const next = (node + 1) % this.#urls.length;
        // A node that responds with 503 may be cut off from the others, or only lack one partition. Other calls stay with it for now.
        if (this.#current === node && (givesUp || !error.problem)) this.#current = next;
        node = next;
      }
      if (givesUp) throw error;
      lastError = error;
      await sleep(pause, call.signal);
      if (!uncertain) call.onRefusal?.();
    }
  }

  /** Lets a long-running consumer outlast an outage: reports a retryable error and pauses. Throws any other. */
  async survive(error: unknown, signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted && error === signal.reason) return;
    if (!(error instanceof PilgrimageError && error.retryable)) throw error;
    this.report(error);
    await sleep(BACKOFF_MAX / 2, signal);
  }

  #content({ body: given }: Call, mayBeRaw = !this.#refusesRawValues): Content {
    const raw = given instanceof RecordList && mayBeRaw && this.mayShare() ? given.withRawValues() : undefined;
    const body = raw ?? (given instanceof RecordList ? given.json() : typeof given === "object" ? stringify(given) : given);
    const format = this.#accepted();
    if (body) format["content-type"] = raw ? RAW_VALUES : "application/json";
    return { body, format };
  }

  /** Browsers ignore this header, and choose the encodings themselves. */
  #accepted(): Record<string, string> {
    if (!this.#compress) return { "accept-encoding": "identity" };
    // A replacement for `fetch` knows best what it can decompress.
    return this.#options.fetch ? {} : { "accept-encoding": "gzip" };
  }

  #credentials(token: string | undefined): Record<string, string> | undefined {
    const { user, password } = this.#options;
    if (user !== undefined) return { authorization: `Basic ${toBytes(`${user}:${password}`).toBase64()}` };
    return this.#options.token === undefined ? undefined : bearer(token!);
  }

  async #attempt(what: string, url: string, request: HttpRequest, call: Call, timeout: number): Promise<Reply | UnavailableError> {
    const signal = call.finishAttempt ? undefined : call.signal;
    const { response: responded, abort } = this.#http.send(url, request);
    let hasTimedOut = false;
    const cancel = after(timeout, () => {
      hasTimedOut = true;
      abort();
    });
    const unfollow = signal && onAbort(signal, abort);
    if (signal?.aborted) abort();
    let lines: Lines | undefined;
    try {
      const response = await responded;
      const { status, headers } = response;
      if (call.streams === "events" && isEventStream(response)) return { what, status, headers, body: NO_BODY, stream: { body: response.stream(), abort } };
      if (call.streams !== "lines" || !hasLines(response)) return { what, status, headers, body: await response.bytes() };
      lines = new Lines(response, abort);
      await lines.first;
      return { what, status, headers, body: NO_BODY, lines };
    } catch (cause) {
      signal?.throwIfAborted();
      if (isSignalOfHost(cause)) throw cause;
      if (!hasTimedOut) return connectionError(what, cause);
      return new UnavailableError(`${what}: no response within ${Math.round(timeout)} ms`, { code: "timeout", outcome: "unknown", retryable: true });
    } finally {
      if (lines) void lines.ended.then(cancel);
      else cancel();
      unfollow?.();
    }
  }
}
