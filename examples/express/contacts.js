// The app's own logic, which knows nothing of queues. Files stand in for a database and a mail provider.

import { appendFile, mkdir, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { z } from "zod";

export const Contact = z.object({ user: z.string().regex(/^\w{1,64}$/), email: z.email().max(80), name: z.string().max(200) });

const DAY = 24 * 60 * 60 * 1000;

/** @param {string} name */
async function directory(name) {
  const path = resolve(process.env.DATA_DIRECTORY ?? "data", name);
  await mkdir(path, { recursive: true });
  return path;
}

export const mailer = {
  /** @param {string} to @param {string} subject */
  async send(to, subject) {
    await appendFile(join(await directory("mail"), "outbox"), `${JSON.stringify({ to, subject })}\n`);
  },
};

/** Saving a contact again changes nothing, so a job may run twice. @param {z.infer<typeof Contact>} contact */
export async function saveContact({ user, email, name }) {
  await writeFile(join(await directory(`contacts/${user}`), `${encodeURIComponent(email)}.json`), JSON.stringify({ email, name }));
}

/** Returns the name of the new file. @param {string} user @param {(percent: number) => Promise<void>} onProgress */
export async function writeExport(user, onProgress) {
  const source = await directory(`contacts/${user}`);
  const names = (await readdir(source)).sort();
  const lines = [];
  for (const name of names) {
    lines.push(`${await readFile(join(source, name), "utf8")}\n`);
    await onProgress(Math.floor((100 * lines.length) / names.length));
  }
  const file = `${crypto.randomUUID()}.ndjson`;
  await writeFile(await exportPath(file), lines.join(""));
  return file;
}

/** @param {string} file */
export const exportPath = async (file) => join(await directory("exports"), file);

/** Returns how many files it has deleted. */
export async function deleteOldExports() {
  let count = 0;
  for (const file of await readdir(await directory("exports"))) {
    const path = await exportPath(file);
    if (Date.now() - (await stat(path)).mtimeMs < DAY) continue;
    await rm(path, { force: true });
    count++;
  }
  return count;
}
