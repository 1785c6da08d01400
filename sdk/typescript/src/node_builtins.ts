// The modules of Node.js that requests and the standby use. The package is compiled without their types.

export interface Emitter {
  on<T>(event: string, listener: (value: T) => void): this;
}

export interface Incoming extends Emitter {
  statusCode: number;
  headers: Record<string, string | undefined>;
}

export interface Outgoing extends Emitter {
  reusedSocket: boolean;
  setHeader(name: string, value: number): void;
  write(part: Uint8Array): void;
  end(body?: unknown): void;
  destroy(error?: Error): void;
}

export interface Thread extends Emitter {
  postMessage(message: unknown): void;
  unref(): void;
  terminate(): Promise<unknown>;
}

interface HttpModule {
  Agent: new (options: object) => object;
  globalAgent: { maxSockets?: number };
  request(url: string, options: object, onResponse: (response: Incoming) => void): Outgoing;
}

interface Modules {
  "node:http": HttpModule;
  "node:https": HttpModule;
  "node:stream": { Readable: { toWeb(stream: Emitter): ReadableStream<Uint8Array> }; pipeline(from: Emitter, to: Emitter, onEnd: () => void): Emitter };
  "node:zlib": Record<"createUnzip" | "createBrotliDecompress", (options?: object) => Emitter> & { constants: { Z_SYNC_FLUSH: number } };
  "node:diagnostics_channel": { hasSubscribers(name: string): boolean };
  "node:process": { env: Record<string, string | undefined> };
  "node:worker_threads": { Worker: new (program: string, options: object) => Thread };
}

type Host = { process?: { getBuiltinModule?<Name extends keyof Modules>(name: Name): Modules[Name] } };

/** Missing on other hosts than Node.js. The modules are not imported, because bundlers for those hosts would fail on them. */
export const builtinLoader = () => (globalThis as Host).process?.getBuiltinModule;
