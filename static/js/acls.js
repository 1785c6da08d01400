// The list of ACLs, and the dialogs that add and delete one.

import * as api from "./api.js";
import { FormError } from "./dialog.js";
import { field, h, iconButton, select, toast } from "./dom.js";
import { previewDialog } from "./preview.js";
import { ROLES, checkboxes, securityPage, textInput } from "./security.js";

/** @typedef {{ id: string, principal: string, effect: string, operations: string[], resource: string, name: string, kafka_operation?: string }} Acl */

const OPERATIONS = {
  describe: "See settings and state",
  read: "Read records or schemas; consume as a group or queue",
  write: "Append records; register schemas; use a transactional id",
  create: "Create a topic or queue",
  alter: "Change settings and offsets; trim; redrive",
  delete: "Delete a topic, group, queue or subject",
  all: "All of the above",
};
const RESOURCES = [["topic", "Topic"], ["group", "Group or queue"], ["subject", "Schema subject"], ["transaction", "Transactional id"], ["cluster", "Cluster"]];

/** @param {Acl} acl */
function summaryOf({ principal, effect, operations, resource, name }) {
  return `${effect} ${principal} ${operations.join(", ")} on ${resource === "cluster" ? "the cluster" : `${resource} ${name}`}`;
}

/** The users and roles that the principal field suggests. */
function principals() {
  const list = h("datalist", { id: "principals" });
  api.users().then((/** @type {import("./users.js").User[]} */ users) => {
    const roles = new Set([...Object.keys(ROLES), ...users.flatMap((user) => user.roles)]);
    const names = [...users.map((user) => user.name), ...[...roles].map((role) => `role:${role}`)];
    list.append(...names.map((value) => h("option", { value })));
  }, () => {
    // The field works without suggestions.
  });
  return list;
}

/** @param {() => void} done */
function addDialog(done) {
  const principal = textInput("principal", { required: true, list: "principals" });
  const effect = select([["allow", "Allow"], ["deny", "Deny"]], "allow", { name: "effect" });
  const resource = select(RESOURCES, "topic", { name: "resource" });
  const name = textInput("name", { required: true, placeholder: "orders*" });
  const nameField = field("Name", name, "A name, a prefix that ends in *, or * for all.");
  const operations = checkboxes("Operations", "operation", OPERATIONS);
  resource.addEventListener("change", () => { nameField.hidden = resource.value === "cluster"; });
  previewDialog({
    title: "Add an ACL",
    content: [
      h("div", { class: "fields" },
        field("Principal", principal, "A user, role:NAME or oidc:NAME."),
        field("Effect", effect, "Deny wins over every role and ACL.")),
      h("div", { class: "fields" }, field("Resource", resource, "A consumer needs read on its group and its topics."), nameField),
      operations.element,
      principals(),
    ],
    action: "Add ACL",
    isLive: false,
    step() {
      const rule = {
        principal: principal.value.trim(),
        effect: effect.value,
        operations: operations.read(),
        resource: resource.value,
        name: resource.value === "cluster" ? "*" : name.value.trim(),
      };
      if (rule.principal === "") throw new FormError("Name the user or role that the ACL is for.", principal);
      if (rule.name === "") throw new FormError("Enter a name, a prefix that ends in *, or * for all.", name);
      if (rule.operations.length === 0) throw new FormError("Choose at least one operation.", operations.first);
      return { action: "put", kind: "acl", name: "new", isNew: true, settings: rule };
    },
    async send(query, { settings }) {
      const { created, warning } = await api.createAcl(settings, query);
      toast(created ? "ACL added." : "This ACL exists already.");
      if (warning) toast(`Warning: ${warning}.`);
      done();
    },
  });
  principal.focus();
}

/**
 * @param {Acl} acl
 * @param {() => void} done
 */
function deleteDialog(acl, done) {
  previewDialog({
    title: "Delete this ACL?",
    intro: `The rule “${summaryOf(acl)}” stops applying, also to open streams.`,
    action: "Delete ACL",
    kind: "danger",
    step: () => ({ action: "delete", kind: "acl", name: acl.id }),
    async send(query) {
      await api.deleteAcl(acl.id, query);
      toast("ACL deleted.");
      done();
    },
  });
}

/**
 * Fills the page with the list of ACLs.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function acls(root, signal) {
  /** @type {import("./security.js").Column<Acl>[]} */
  const columns = [
    { label: "Principal", align: "main", text: (acl) => acl.principal },
    { label: "Effect", text: (acl) => acl.effect },
    { label: "Operations", align: "wrap", text: (acl) => (acl.kafka_operation ? `kafka:${acl.kafka_operation}` : acl.operations.join(", ")) },
    { label: "Resource", text: (acl) => acl.resource },
    { label: "Name", align: "wrap", text: (acl) => acl.name },
    { label: "Delete", align: "end", node: (acl) => iconButton(`Delete ACL: ${summaryOf(acl)}`, "trash", { onclick: () => deleteDialog(acl, reload) }) },
  ];
  const reload = securityPage(root, signal, {
    title: "ACLs",
    noun: "ACL",
    list: () => api.acls(signal),
    key: (acl) => acl.id,
    columns,
    create: ["Add ACL", () => addDialog(reload)],
    empty: "An ACL allows or denies a user or a role operations on topics, groups, subjects or the cluster, in addition to the built-in roles.",
  });
}
