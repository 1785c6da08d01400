// Requests with `node:http`, which take about a third of the CPU time of `fetch`.

import { concat } from "./bytes.js";
import type { Http, HttpResponse } from "./http.js";
import { builtinLoader, type Emitter, type Incoming, type Outgoing } from "./node_builtins.js";
import { after } from "./time.js";

// Both are those of `fetch`. An idle connection is closed before most servers would close it.
const IDLE_TIMEOUT = 4000;
const CONNECT_TIMEOUT = 10_000;

/** Its own agents stand in for those of `fetch`, which knows nothing of a proxy or limit on the global ones. */
export function nodeHttp(agents: "own" | "global"): Http {
  const load = builtinLoader();
  if (!load) throw new TypeError("nodeHttp needs Node.js");
  const ownAgents: Partial<Record<string, object>> = {};

  /** A program may look for the code where `fetch` has it. */
  const failure = (cause: Error & { code?: string }) => (agents === "own" ? Object.assign(new TypeError("fetch failed", { cause }), { code: cause.code }) : cause);

  const decoded = (incoming: Incoming): Emitter => {
    const encoding = incoming.headers["content-encoding"];
    if (!encoding || !/^((x-)?gzip|deflate|br)$/i.test(encoding)) return incoming;
    const zlib = load("node:zlib");
    // The option lets a body be empty.
    const decoder = /^br$/i.test(encoding) ? zlib.createBrotliDecompress() : zlib.createUnzip({ finishFlush: zlib.constants.Z_SYNC_FLUSH });
    return load("node:stream").pipeline(incoming, decoder, () => {});
  };

  function responseOf(incoming: Incoming): HttpResponse {
    // Web streams are slow, so only `stream` makes one.
    const read: HttpResponse["read"] = (onChunk) =>
      new Promise((resolve, reject) => decoded(incoming).on("data", onChunk).on("error", (error: Error) => reject(failure(error))).on("end", resolve));
    return {
      status: incoming.statusCode,
      headers: { get: (name) => incoming.headers[name] ?? null },
      async bytes() {
        const chunks: Uint8Array[] = [];
        await read((chunk) => chunks.push(chunk));
        // A copy, because callers must not get a `Buffer`, nor a part of a larger one.
        return concat(chunks);
      },
      read,
      stream: () => load!("node:stream").Readable.toWeb(decoded(incoming)),
    };
  }

  const modules: Partial<Record<string, ReturnType<typeof load<"node:http">>>> = {};
  return (url, { method, headers, body }) => {
    const name = url.startsWith("https:") ? "node:https" : "node:http";
    const module = (modules[name] ??= load(name));
    const agent = agents === "own" ? (ownAgents[name] ??= new module.Agent({ keepAlive: true, timeout: IDLE_TIMEOUT })) : undefined;
    let request: Outgoing | undefined;
    let fail: (error: Error) => void;
    const response = new Promise<HttpResponse>((resolve, reject) => {
      fail = reject;
      // Some firewalls refuse a request that lacks one of these headers, which `fetch` sends too.
      request = module.request(url, { method, agent, headers: { accept: "*/*", "user-agent": "node", ...headers } }, (incoming) => resolve(responseOf(incoming)));
      if (agent && !request.reusedSocket) limitConnecting(request, name === "node:https" ? "secureConnect" : "connect");
      request.on("error", (error: Error) => reject(failure(error)));
      if (!Array.isArray(body)) return request.end(body);
      request.setHeader("content-length", body.reduce((length, part) => length + part.length, 0));
      for (const part of body) request.write(part);
      request.end();
    });
    const abort = () => {
      request?.destroy();
      fail(new Error("the request was aborted"));
    };
    return { response, abort };
  };
}

function limitConnecting(request: Outgoing, event: string): void {
  const timeOut = () => request.destroy(Object.assign(new Error(`no connection within ${CONNECT_TIMEOUT} ms`), { code: "UND_ERR_CONNECT_TIMEOUT" }));
  const cancel = after(CONNECT_TIMEOUT, timeOut);
  request.on("socket", (socket: Emitter) => socket.on(event, cancel)).on("close", cancel);
}
