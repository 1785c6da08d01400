// The list of API keys, and the dialogs that create, rotate and revoke one.

import * as api from "./api.js";
import { BASE_URL } from "./base.js";
import { FormError, formDialog } from "./dialog.js";
import { button, command, copyText, field, h, iconButton, select, toast } from "./dom.js";
import { spanText, time } from "./format.js";
import { previewDialog } from "./preview.js";
import { minute, securityPage, textInput } from "./security.js";

/**
 * @typedef {{ id: string, key?: string, user: string, name: string, created_at: string, expires_at?: string, access_key?: boolean,
 *   subscriptions?: string[], schedules?: string[], sources?: string[], previous_key_expires_at?: number }} ApiKey
 */

/**
 * Shows a new key. It leaves the page with the dialog.
 * @param {ApiKey} created
 */
function keyDialog({ id, key: secret, name, user, access_key: isAccessKey }) {
  const key = isAccessKey ? `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}` : secret;
  const copy = button("Copy", { icon: "copy", onclick: () => copyText(key).then((done) => { if (done) copy.lastChild.textContent = "Copied"; }) });
  formDialog({
    title: `API key ${name}`,
    intro: `Copy the key now: it is shown only once. It has the rights of user ${user}.`,
    content: [
      h("div", { class: "secret" }, h("pre", { class: "code", tabindex: "0", "aria-label": "API key" }, key), copy),
      h("p", { class: "hint" }, isAccessKey ? "Set these variables for your SQS client, with this endpoint:"
        : "Set PILGRIMAGE_TOKEN to it for the pilgrimage command, or send it as a bearer token:"),
      command(isAccessKey ? BASE_URL : `curl -H "Authorization: Bearer $PILGRIMAGE_TOKEN" ${BASE_URL}/v1/whoami`),
    ],
    action: "Done",
    cancel: false,
    async submit() {},
  });
  copy.focus();
}

/** @param {HTMLInputElement} input */
function readDuration(input) {
  if (input.value.trim() === "") return undefined;
  try {
    return spanText(input.value);
  } catch (error) {
    throw new FormError(/** @type {Error} */ (error).message, input);
  }
}

/** @param {() => void} done */
function createDialog(done) {
  // No user is preselected: the first is usually admin.
  const user = select([["", "Choose a user"]], "", { name: "user", required: true });
  const name = textInput("name", { required: true, maxlength: 128, placeholder: "billing service" });
  const lifetime = textInput("expires_in", { placeholder: "never" });
  const kind = select([["api", "HTTP and Kafka clients"], ["sqs", "SQS clients (access key)"]], "api", { name: "kind" });
  const dialog = formDialog({
    title: "Create an API key",
    content: [
      field("User", user, "The key has this user's rights and limits."),
      h("div", { class: "fields" }, field("Name", name, "What the key is for."), field("Expires after", lifetime, "Such as 90 d or 12 h.")),
      field("For", kind),
    ],
    action: "Create key",
    async submit() {
      if (user.value === "") throw new FormError("Choose a user.", user);
      if (name.value.trim() === "") throw new FormError("Give the key a name.", name);
      const created = await api.createApiKey({ user: user.value, name: name.value.trim(), expires_in: readDuration(lifetime),
        access_key: kind.value === "sqs" || undefined });
      dialog.close();
      keyDialog(created);
      done();
    },
  });
  user.focus();
  api.users().then(
    (/** @type {import("./users.js").User[]} */ users) => user.append(...users.map((one) => h("option", { value: one.name }, one.name))),
    (error) => {
      dialog.close();
      toast(`The users could not be read: ${error.message}`);
    });
}

/**
 * @param {ApiKey} key
 * @param {() => void} done
 */
function rotateDialog({ id, name }, done) {
  const overlap = textInput("overlap", { placeholder: "24 h" });
  const lifetime = textInput("expires_in", { placeholder: "its last lifetime" });
  const dialog = formDialog({
    title: `Rotate ${name}?`,
    intro: `Key ${id} gets a new secret. Its subscriptions, schedules and sources keep running. If the key has leaked, revoke it instead, which stops them.`,
    content: h("div", { class: "fields" },
      field("Overlap", overlap, "How long the current secret still works. Enter 0 s to end it now."), field("Expires after", lifetime, "Such as 90 d or 12 h.")),
    action: "Rotate key",
    async submit() {
      const rotated = await api.rotateApiKey(id, { overlap: readDuration(overlap), expires_in: readDuration(lifetime) });
      dialog.close();
      keyDialog(rotated);
      done();
    },
  });
  overlap.focus();
}

/**
 * @param {ApiKey} key
 * @param {() => void} done
 */
function revokeDialog({ id, name, user }, done) {
  previewDialog({
    title: `Revoke ${name}?`,
    intro: `Key ${id} of user ${user} stops working, also for open streams. It cannot be undone.`,
    content: h("p", { class: "hint" }, "Unless the key has leaked, you can rotate it instead, which stops nothing."),
    action: "Revoke key",
    kind: "danger",
    step: () => ({ action: "delete", kind: "api_key", name: id }),
    async send(query) {
      await api.deleteApiKey(id, query);
      toast(`API key ${name} revoked.`);
      done();
    },
  });
}

/** @param {ApiKey} key */
function expiryOf({ expires_at: expires }) {
  if (expires === undefined) return "Never";
  return Date.parse(expires) <= Date.now() ? `Expired ${minute(expires)}` : minute(expires);
}

/** @param {ApiKey} key */
function overlapOf({ previous_key_expires_at: until }) {
  return until === undefined ? "" : `; previous secret ${time(until).slice(0, 16)}`;
}

/**
 * Fills the page with the list of API keys.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function apiKeys(root, signal) {
  /** @type {import("./security.js").Column<ApiKey>[]} */
  const columns = [
    { label: "Name", align: "main", text: (key) => key.name + (key.access_key ? " (SQS)" : "") },
    { label: "User", align: "wrap", text: (key) => key.user },
    { label: "ID", text: (key) => key.id },
    { label: "Created", text: (key) => minute(key.created_at) },
    { label: "Expires", align: "wrap", text: (key) => expiryOf(key) + overlapOf(key) },
    { label: "Rotate", align: "end", node: (key) => iconButton(`Rotate key ${key.name} of ${key.user}`, "refresh", { onclick: () => rotateDialog(key, reload) }) },
    { label: "Revoke", align: "end", node: (key) => iconButton(`Revoke key ${key.name} of ${key.user}`, "trash", { onclick: () => revokeDialog(key, reload) }) },
  ];
  const reload = securityPage(root, signal, {
    title: "API keys",
    noun: "API key",
    list: () => api.apiKeys(signal),
    key: (key) => key.id,
    columns,
    create: ["Create API key", () => createDialog(reload)],
    empty: "An API key lets a program act as a user, without that user's password.",
  });
}
