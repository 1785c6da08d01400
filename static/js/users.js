// The list of users, and the dialogs that create, change and delete one.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, iconButton, toast } from "./dom.js";
import { bytes, count, exactBytes, parseSize } from "./format.js";
import { passwordFields } from "./password.js";
import { deletionDialog, editDialog } from "./preview.js";
import { ROLES, checkboxes, minute, securityPage, textInput } from "./security.js";
import { user as currentUser } from "./session.js";

/** @typedef {{ requests_per_second?: number, bytes_per_second?: number }} Limits */
/** @typedef {{ name: string, roles: string[], has_password: boolean, limits: Limits, created_at: string }} User */

/** @param {string[]} roles */
function roleFields(roles) {
  const builtIn = checkboxes("Roles", "role", ROLES, roles);
  const others = textInput("other-roles", { value: roles.filter((role) => !Object.hasOwn(ROLES, role)).join(", ") });
  return {
    elements: [builtIn.element, field("Other roles", others, "Separated by commas. They grant what ACLs allow to role:NAME.")],
    first: builtIn.first,
    read: () => [...new Set([...builtIn.read(), ...others.value.split(/[\s,]+/).filter((role) => role !== "")])],
  };
}

/** @param {Limits} limits */
function limitFields({ requests_per_second: requestLimit, bytes_per_second: byteLimit }) {
  const requests = textInput("requests_per_second", { inputmode: "numeric", placeholder: "no limit", value: requestLimit });
  const size = textInput("bytes_per_second", { placeholder: "no limit", value: byteLimit === undefined ? "" : exactBytes(byteLimit) });
  return {
    element: h("div", { class: "fields" },
      field("Requests per second", requests, "On each node."),
      field("Bytes per second", size, "On each node, such as 10 MiB.")),
    read() {
      /** @type {Limits} */
      const limits = {};
      if (requests.value.trim() !== "") {
        if (!/^[1-9]\d{0,14}$/.test(requests.value.trim())) throw new FormError("Requests per second must be a whole number above 0, such as 100.", requests);
        limits.requests_per_second = Number(requests.value);
      }
      if (size.value.trim() !== "") {
        try {
          limits.bytes_per_second = parseSize(size.value);
        } catch (error) {
          throw new FormError(/** @type {Error} */ (error).message, size);
        }
      }
      return limits;
    },
  };
}

/** @param {() => void} done */
function createDialog(done) {
  const name = textInput("user", { required: true, maxlength: 128 });
  const password = passwordFields("Password", { optional: true });
  const roles = roleFields([]);
  const limits = limitFields({});
  formDialog({
    title: "Create a user",
    content: [field("Name", name, "Letters, digits and . _ - @ +"), password.element, ...roles.elements, limits.element],
    action: "Create user",
    async submit() {
      const chosen = name.value.trim();
      if (chosen === "") throw new FormError("Give the user a name.", name);
      await api.put({ kind: "user", name: chosen, isNew: true, settings: { password: password.read(), roles: roles.read(), limits: limits.read() } });
      toast(`User ${chosen} created.`);
      done();
    },
  });
  name.focus();
}

/**
 * @param {User} user
 * @param {() => void} done
 */
function rolesDialog(user, done) {
  const roles = roleFields(user.roles);
  const limits = limitFields(user.limits);
  editDialog({
    kind: "user",
    name: user.name,
    title: `Roles and limits of ${user.name}`,
    content: [...roles.elements, limits.element],
    read: () => ({ roles: roles.read(), limits: limits.read() }),
    done,
  });
  roles.first.focus();
}

/**
 * @param {string} name
 * @param {() => void} done
 */
function passwordDialog(name, done) {
  const password = passwordFields("New password");
  formDialog({
    title: `Set the password of ${name}`,
    intro: `This ends ${name === currentUser()?.name ? "your own" : "the user's"} sessions. API keys keep working.`,
    content: password.element,
    action: "Save",
    async submit() {
      await api.put({ kind: "user", name, settings: { password: password.read() } });
      toast(`Password of ${name} set.`);
      done();
    },
  });
  password.focus();
}

/**
 * @param {string} name
 * @param {() => void} done
 */
function deleteDialog(name, done) {
  deletionDialog({
    kind: "user",
    name,
    intro: `This deletes ${name === currentUser()?.name ? "your own user" : "the user"} with all sessions, API keys and ACLs. It cannot be undone.`,
    async remove(step, query) {
      await api.remove(step, query);
      done();
    },
  });
}

/** @param {User} user */
function limitsOf({ limits: { requests_per_second: requests, bytes_per_second: size } }) {
  const parts = [requests !== undefined && `${count(requests)} requests/s`, size !== undefined && `${bytes(size)}/s`];
  return parts.filter(Boolean).join(", ") || "–";
}

/**
 * Fills the page with the list of users.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function users(root, signal) {
  /** @type {User[]} */
  let known = [];
  /** @param {User} row A row's buttons are built once, so it may be outdated. */
  const current = (row) => known.find(({ name }) => name === row.name) ?? row;
  /** @type {import("./security.js").Column<User>[]} */
  const columns = [
    { label: "User", align: "main", text: (user) => user.name },
    { label: "Roles", align: "wrap", text: (user) => user.roles.join(", ") || "–" },
    { label: "Password", text: (user) => (user.has_password ? "Set" : "None") },
    { label: "Limits", align: "wrap", text: limitsOf },
    { label: "Created", text: (user) => minute(user.created_at) },
    {
      label: "Change", align: "end", node: (user) => h("span", { class: "row tight nowrap" },
        iconButton(`Roles and limits of ${user.name}`, "edit", { onclick: () => rolesDialog(current(user), reload) }),
        iconButton(`Set the password of ${user.name}`, "key", { onclick: () => passwordDialog(user.name, reload) }),
        iconButton(`Delete user ${user.name}`, "trash", { onclick: () => deleteDialog(user.name, reload) })),
    },
  ];
  const reload = securityPage(root, signal, {
    title: "Users",
    noun: "user",
    list: async () => (known = await api.users(signal)),
    key: (user) => user.name,
    columns,
    create: ["Create user", () => createDialog(reload)],
    empty: "A user logs in with a password or uses API keys, and gets rights from roles and ACLs.",
  });
}
