// What the node says that a change would give up. The change is sent on the condition that this still holds.

import { dryRun } from "./api.js";
import { FormError } from "./dialog.js";
import { h, notice, sentence } from "./dom.js";
import { plural } from "./format.js";

/**
 * @typedef {{ detail: string, field?: string, unit?: string, count?: number }} Loss
 * @typedef {{ losses?: Loss[], preview?: string, refusal?: { detail: string, needs_force?: boolean } }} Result
 * @typedef {{ if_preview?: string, force?: boolean }} Query
 */

/** @param {Loss} loss */
function line({ detail, field, unit, count }) {
  const counted = count === undefined ? `an unknown number of ${unit}` : plural(count, unit?.slice(0, -1));
  return h("p", {}, sentence(`${field ? `the change of ${field}` : "this"} ${detail}${unit ? ` (${counted})` : ""}`));
}

/** @param {Result} result */
const lines = ({ losses = [], refusal }) => [...losses.map(line), ...(refusal ? [h("p", { class: "hint" }, sentence(refusal.detail))] : [])];

/**
 * The preview of an action, for the dialog that asks about it. `run` sends the action with its condition.
 * @param {string} action
 * @param {string} kind
 * @param {string} name
 * @param {object} [settings]
 */
export function actionPreview(action, kind, name, settings) {
  const element = h("div", { class: "preview", "aria-live": "polite" }, h("p", { class: "hint" }, "Checking what this gives up…"));
  /** @returns {Promise<Result | undefined>} */
  const load = () => dryRun({ action, kind, name, settings }).then(
    (result) => (element.replaceChildren(...lines(result)), result),
    (error) => void element.replaceChildren(notice("error", "The node could not count what this gives up", error.message)),
  );
  let shown = load();
  return {
    element,
    /** @param {(query: Query) => Promise<unknown>} send */
    async run(send) {
      try {
        // Without a preview, the user has been told that there is none.
        return await send({ if_preview: (await shown)?.preview });
      } catch (error) {
        if (/** @type {{ status?: number }} */ (error).status === 409) shown = load();
        throw error;
      }
    },
  };
}

/**
 * The preview of a form's settings. If they give something up, `save` shows that and waits for the user's consent.
 * @param {string} kind
 * @param {string} name
 */
export function settingsPreview(kind, name) {
  const consent = h("input", { type: "checkbox", name: "consent" });
  const element = h("div", { class: "preview", "aria-live": "polite" });
  /** @type {{ asked: string, result: Result } | undefined} */
  let shown;
  return {
    element,
    /**
     * @param {object} settings
     * @param {(query: Query) => Promise<unknown>} send
     */
    async save(settings, send) {
      const asked = JSON.stringify(settings);
      if (!consent.checked || shown?.asked !== asked) {
        const result = await dryRun({ action: "put", kind, name, settings });
        shown = { asked, result };
        consent.checked = false;
        element.replaceChildren();
        if (result.losses || result.refusal?.needs_force) {
          element.append(...lines(result), h("label", { class: "check consent" }, consent, "I accept these consequences"));
          throw new FormError("Confirm the consequences of this change.", consent);
        }
      }
      consent.checked = false;
      await send({ if_preview: shown.result.preview, force: shown.result.refusal?.needs_force });
    },
  };
}
