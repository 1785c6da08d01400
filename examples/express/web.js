// The HTTP API. The user in the path stands in for a login.

import express from "express";
import { z } from "zod";
import { Contact, exportPath, saveContact } from "./contacts.js";
import { exportContacts, importContact, welcome } from "./tasks.js";

export const web = express().use(express.json({ limit: "10mb" }));

web.post("/users/:user/contacts", async ({ params, body }, response) => {
  const contact = Contact.parse({ ...body, user: params.user });
  await saveContact(contact);
  await welcome.submit(contact);
  response.sendStatus(201);
});

web.post("/users/:user/imports", async ({ params, body }, response) => {
  const contacts = z.array(z.looseObject({})).parse(body).map((row) => Contact.parse({ ...row, user: params.user }));
  const handles = await importContact.submitMany(contacts);
  response.status(202).json({ queued: handles.length });
});

web.post("/users/:user/exports", async ({ params }, response) => {
  const { user } = Contact.pick({ user: true }).parse(params);
  const { id } = await exportContacts.options({ key: user }).submit({ user });
  response.status(202).json({ id });
});

web.get("/users/:user/exports/:id", async ({ params, query }, response) => {
  // A job that does not exist is an error with the status 404. Ids can be guessed, so the job must also be the user's.
  const job = await exportContacts.handle(params.id).get();
  if (job.key !== params.user) return response.sendStatus(404);
  if ("download" in query && job.result) return response.download(await exportPath(job.result), "contacts.ndjson", { dotfiles: "allow" });
  response.json({ state: job.state, percent: job.progress ?? 0 });
});

/** @type {express.ErrorRequestHandler} */
const onInvalid = (error, _request, response, next) => (error instanceof z.ZodError ? response.status(400).json({ error: z.prettifyError(error) }) : next(error));
web.use(onInvalid);
