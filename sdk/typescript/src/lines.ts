import { concat, toText } from "./bytes.js";
import type { HttpResponse } from "./http.js";

const NEWLINE = 10;

export const hasLines = ({ status, headers }: HttpResponse): boolean => status === 200 && (headers.get("content-type") ?? "").startsWith("application/x-ndjson");

/** A response in NDJSON, read as it arrives. */
export class Lines {
  /** Rejects if the response breaks before its first line. */
  readonly first: Promise<string>;
  /** Resolves when the response has ended, in whatever way. */
  readonly ended: Promise<void>;
  #onLine: (line: string) => void;
  readonly #unheard: string[] = [];
  /** The chunks of an unfinished line. */
  #rest: Uint8Array[] = [];

  constructor(
    response: HttpResponse,
    readonly abort: () => void,
  ) {
    let fail!: (error: unknown) => void;
    let begin!: (line: string) => void;
    this.first = new Promise((resolve, reject) => ([begin, fail] = [resolve, reject]));
    this.#onLine = (line) => {
      this.#onLine = (line) => this.#unheard.push(line);
      begin(line);
    };
    let hasBegun = false;
    const onChunk = (chunk: Uint8Array) => (hasBegun = this.#split(chunk) || hasBegun);
    this.ended = response.read(onChunk).then(() => void (hasBegun || fail(new Error("the response ended before its first line"))), fail);
  }

  /** Passes on the lines after the first. `onLine` must not throw. */
  listen(onLine: (line: string) => void): void {
    this.#onLine = onLine;
    for (const line of this.#unheard.splice(0)) onLine(line);
  }

  /** Returns whether the chunk has finished a line. */
  #split(chunk: Uint8Array): boolean {
    const end = chunk.lastIndexOf(NEWLINE) + 1;
    if (end > 0) {
      const head = chunk.subarray(0, end - 1);
      const text = toText(this.#rest.length > 0 ? concat([...this.#rest, head]) : head);
      this.#rest = [];
      for (const line of text.split("\n")) if (line) this.#onLine(line);
    }
    if (end < chunk.length) this.#rest.push(chunk.subarray(end));
    return end > 0;
  }
}
