import { once } from "node:events";
import { request as send } from "node:http";
import { collect, serve } from "./support.mjs";

export function refuse(response, status, code, more) {
  const problem = { status, code, detail: "says the test", outcome: "refused", retryable: status === 429 || status === 503, ...more };
  response.writeHead(status, { "content-type": "application/problem+json" }).end(JSON.stringify(problem));
}

/**
 * A proxy that lists its requests in `seen`, and those without a whole response in `open`.
 * `handle` gets each, and may call `forward` to stream the node's response, or `hold` to pass it on only at its end.
 */
export async function proxy(t, node, handle = ({ forward }) => forward()) {
  const [seen, open] = [[], new Set()];
  const url = await serve(t, async ({ url, method, headers }, bytes, response) => {
    const { pathname, searchParams } = new URL(url, node.url);
    const route = pathname.split("/").at(-1).replace(/.*:.*/, "job");
    const request = { method, route, headers, query: Object.fromEntries(searchParams), body: bytes.length > 0 ? JSON.parse(bytes) : undefined };
    seen.push(request);
    open.add(request);
    response.on("close", () => open.delete(request));
    const ask = async () => {
      const outgoing = send(node.url + url, { method, headers }).on("error", () => {}).end(bytes);
      response.on("close", () => outgoing.destroy());
      return (await once(outgoing, "response"))[0];
    };
    const forward = async () => {
      const incoming = await ask();
      incoming.on("error", () => response.destroy()).pipe(response.writeHead(incoming.statusCode, incoming.headers));
    };
    const hold = async () => {
      const incoming = await ask();
      const whole = Buffer.concat(await collect(incoming));
      response.writeHead(incoming.statusCode, incoming.headers).end(whole);
    };
    await handle({ ...request, response, ask, forward, hold });
  });
  return { url, seen, open };
}
