import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

export const ada = { email: "ada@example.com", name: "Ada" };
export const people = (count) => Array.from({ length: count }, (_, index) => ({ email: `p${index}@example.com`, name: `Person ${index}` }));

/** Gives the app an empty directory, and returns a function that removes it. */
export async function useEmptyData() {
  const directory = (process.env.DATA_DIRECTORY = await mkdtemp(join(tmpdir(), "contacts-")));
  return () => rm(directory, { recursive: true, force: true });
}

export async function outbox() {
  const text = await readFile(join(process.env.DATA_DIRECTORY, "mail/outbox"), "utf8").catch(() => "");
  return text.split("\n").filter(Boolean).map((line) => JSON.parse(line));
}

/** Serves `web` until the test ends. The returned function sends a GET, or a POST if it has a body. */
export async function serve(t, web) {
  const server = web.set("env", "test").listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  const headers = { "content-type": "application/json", connection: "close" };
  return (path, body) => fetch(`http://127.0.0.1:${server.address().port}${path}`, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
}
