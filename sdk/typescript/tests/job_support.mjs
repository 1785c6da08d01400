import { once } from "node:events";
import { Client } from "pilgrimage-client";

export const forever = () => new Promise(() => {});
export const untilStopped = async ({ signal }) => signal.aborted || once(signal, "abort");
export const ended = (jobs, id) => jobs.get(id, { wait: "2m" });

/** A `fetch` that hides the cluster's level, as a mock or a proxy that drops headers does. */
export async function withoutLevel(url, init) {
  const response = await fetch(url, init);
  const copy = new Response(response.body, response);
  copy.headers.delete("pilgrimage-cluster-level");
  return copy;
}

/** Runs a worker on a client of its own until the test ends. */
export function startWorker(node, t, queue, handler, options = {}, clientOptions = {}) {
  const [errors, stop] = [[], new AbortController()];
  const own = new Client(node.url, { onError: (error) => errors.push(error), ...clientOptions });
  const working = own.jobs(queue).work(handler, { signal: stop.signal, ...options });
  const close = () => (stop.abort(), working);
  t.after(close);
  return { errors, own, close };
}
