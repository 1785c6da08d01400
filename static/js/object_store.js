// The object store: its state on the cluster page, and the button that offloads a topic.

import { json } from "./api.js";
import { h, toast } from "./dom.js";
import { bytes, exactSpan, span } from "./format.js";
import { facts } from "./settings.js";

/**
 * The response of `GET /v1/object-store`, which has only `enabled` without a store.
 * @typedef {{enabled: boolean, url: string, in_use: boolean, taken_over: boolean, restore_point_age_ms: ?number,
 *   upload_interval_ms: number, remote_bytes: number, error: ?string}} Store
 */

/** @param {Store} store */
function stateOf({ taken_over, in_use, error }) {
  if (taken_over) return "Taken over by another cluster";
  if (!in_use) return error ? `Not in use yet: ${error}` : "Not in use yet";
  return error ? `The last upload failed: ${error}` : "In use";
}

/**
 * The section of the cluster page. It is hidden until `load` has found a store.
 * @param {AbortSignal} signal
 */
export function objectStoreSection(signal) {
  const card = h("div", { class: "card" });
  const element = h("section", { class: "section object-store", hidden: true }, h("h2", {}, "Object store"), card);
  return {
    element,
    async load() {
      // The page reports a node that fails, since it asks for the cluster too.
      /** @type {?Store} */
      const store = await json("GET", "/v1/object-store", { signal }).then(({ body }) => body, () => null);
      element.hidden = !store?.enabled;
      if (!store?.enabled) return;
      const age = store.restore_point_age_ms;
      const next = facts([
        ["Location", store.url, "url"],
        ["State", stateOf(store), "in_use"],
        ["Latest restore point", age === null ? "None yet" : `${span(age)} ago`, "restore_point_age_ms"],
        ["Upload interval", exactSpan(store.upload_interval_ms), "upload_interval_ms"],
        ["Remote size", bytes(store.remote_bytes), "remote_bytes"],
      ]);
      if (!card.firstChild) card.append(next);
      // Only changed values are replaced, so that a selection of the others survives.
      const [shown, values] = [card, next].map((list) => [...list.querySelectorAll("dd")]);
      values.forEach((value, row) => value.textContent === shown[row].textContent || shown[row].replaceWith(value));
    },
  };
}

/**
 * A button that uploads a topic now.
 * @param {ReturnType<typeof import("./actions.js").pageActions>["action"]} action
 * @param {string} topic
 */
export function offloadButton(action, topic) {
  const control = action("Offload", "upload", async () => {
    const { body } = await json("POST", `/v1/topics/${encodeURIComponent(topic)}/offload`);
    toast(`Offloaded ${topic}: ${bytes(body.remote_bytes)} in the object store.`);
  });
  control.title = "Upload this topic to the object store now";
  return control;
}
