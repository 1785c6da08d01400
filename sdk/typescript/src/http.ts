// What the transport needs of an HTTP client, and how `fetch` provides it.

import { concat } from "./bytes.js";
import { IN_BROWSER, IN_WORKERD } from "./host.js";

export interface HttpRequest {
  method: string;
  headers: Record<string, string>;
  /** A list has its parts, which saves a copy. */
  body: string | Uint8Array<ArrayBuffer> | Uint8Array[] | undefined;
}

/** Its body is read once, in one of three ways. */
export interface HttpResponse {
  status: number;
  headers: Pick<Headers, "get">;
  bytes(): Promise<Uint8Array>;
  /** Passes each chunk on as it arrives, and resolves at the end. */
  read(onChunk: (chunk: Uint8Array) => void): Promise<void>;
  stream(): ReadableStream<Uint8Array>;
}

/** Sends one request, and follows no redirect. `abort` rejects whatever waits for the response or its body. */
export type Http = (url: string, request: HttpRequest) => { response: Promise<HttpResponse>; abort(): void };

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

let noStore: RequestInit | undefined;

/** Keeps a host such as Next.js 14, which ignores a response's `Cache-Control`, from answering out of its cache. */
export function uncached(): RequestInit {
  // Browsers obey the node's header, and with this field Chromium would repeat the CORS preflight for every request.
  if (IN_BROWSER) return {};
  if (!noStore) {
    noStore = { cache: "no-store" };
    try {
      if (IN_WORKERD) new Request("http://localhost", noStore);
    } catch {
      // Older compatibility dates refuse the field, and obey the header too.
      noStore = {};
    }
  }
  return noStore;
}

/** While Next.js prerenders a page, an uncached `fetch` throws such an error to make the page dynamic. It must pass unchanged and at once. */
export const isSignalOfHost = (error: unknown): boolean => typeof (error as { digest?: unknown } | undefined)?.digest === "string";

async function read(response: Response, onChunk: (chunk: Uint8Array) => void): Promise<void> {
  const body = response.body as Partial<ReadableStream<Uint8Array> & AsyncIterable<Uint8Array>> | null;
  if (body?.getReader) {
    const reader = body.getReader();
    for (let next = await reader.read(); !next.done; next = await reader.read()) onChunk(next.value);
  } else if (body?.[Symbol.asyncIterator]) {
    // The package node-fetch returns a stream of Node.js.
    for await (const chunk of body as AsyncIterable<Uint8Array>) onChunk(chunk);
  } else onChunk(new Uint8Array(await response.arrayBuffer()));
}

export function fetchHttp(fetch: Fetch): Http {
  return (url, request) => {
    const controller = new AbortController();
    let abort!: () => void;
    // The `fetch` of Node.js never settles if it is aborted while it decompresses a response.
    const aborted = new Promise<never>((_, reject) => {
      abort = () => {
        controller.abort();
        reject(controller.signal.reason);
      };
    });
    aborted.catch(() => {});
    const send = async (): Promise<HttpResponse> => {
      const body = Array.isArray(request.body) ? concat(request.body) : request.body;
      const response = await Promise.race([fetch(url, { ...request, body, ...uncached(), redirect: "manual", signal: controller.signal }), aborted]);
      return {
        status: response.status,
        headers: response.headers,
        bytes: async () => new Uint8Array(await Promise.race([response.arrayBuffer(), aborted])),
        read: (onChunk) => Promise.race([read(response, onChunk), aborted]),
        stream: () => response.body!,
      };
    };
    return { response: send(), abort };
  };
}
