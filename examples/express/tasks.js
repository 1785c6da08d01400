// The background work. `npx pilgrimage-client work tasks.js` runs it.

import { Client, Tasks } from "pilgrimage-client";
import { Contact, deleteOldExports, mailer, saveContact, writeExport } from "./contacts.js";

export const app = new Tasks(new Client(process.env.PILGRIMAGE_URL ?? "http://localhost:8080"), { queue: "contacts" });

export const welcome = app.task(
  "welcome",
  { input: Contact, retries: 5, backoff: "10s", timeout: "30s", onDead: ({ id, error }) => mailer.send("support@example.com", `Job ${id} failed: ${error}`) },
  ({ email, name }) => mailer.send(email, `Welcome, ${name}`),
);

export const exportContacts = app.task("export", { input: Contact.pick({ user: true }), timeout: "10m" }, ({ user }, job) => writeExport(user, job.progress));

export const importContact = app.task("import", { input: Contact }, saveContact);

export const sweep = app.task("sweep", { cron: "0 3 * * *", timezone: "Europe/Berlin" }, deleteOldExports);
