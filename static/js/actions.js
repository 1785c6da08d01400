// Running what a button does: once for a double click, and with its failure in view.

import { button, h, icon, notice, sentence } from "./dom.js";

/** @typedef {Error & { title?: string, advice?: string, outcome?: string, denied?: boolean, control?: HTMLElement | null }} Failure */

/** The longest usual interval between the clicks of a double click. */
const DOUBLE_CLICK_MS = 500;

/** @param {Failure} error */
function failureNotice({ message, title, advice, outcome, denied }) {
  if (outcome !== "unknown") return notice("error", denied ? "Not allowed" : title ?? "The request failed", message);
  return notice("error", title ?? "This may have been carried out", `${sentence(message)} ${advice ?? "Check its effect before you repeat it."}`);
}

/**
 * Returns a function that runs the work of `control`, and shows a failure in `outcome`. The control then rests until the work has ended
 * and a second click or key press can no longer be an accident. Unlike `disabled`, that keeps the keyboard focus on it.
 * @param {HTMLButtonElement} control
 * @param {HTMLElement} outcome
 * @returns {(work: () => Promise<unknown>) => Promise<void>}
 */
export function runner(control, outcome) {
  // The first click may have been on another button, in whose place this one has appeared.
  control.addEventListener("click", (event) => {
    if (event.detail < 2) return;
    event.preventDefault();
    event.stopImmediatePropagation();
  }, { capture: true });
  return async (work) => {
    if (control.ariaDisabled === "true") return;
    control.ariaDisabled = "true";
    const rested = new Promise((resolve) => {
      setTimeout(resolve, DOUBLE_CLICK_MS);
      // What follows an edit is no accident.
      control.form?.addEventListener("input", resolve, { once: true });
    });
    outcome.replaceChildren();
    try {
      await work();
    } catch (thrown) {
      const error = /** @type {Failure} */ (thrown);
      outcome.replaceChildren(failureNotice(error));
      error.control?.closest("details")?.setAttribute("open", "");
      error.control?.focus({ preventScroll: true });
      outcome.scrollIntoView({ block: "center" });
    }
    await rested;
    control.ariaDisabled = null;
  };
}

/**
 * Returns `action`, which makes a button that acts at once, and `outcome`, which shows the failures of those buttons.
 * @param {() => Promise<unknown>} reload Loads the page's data again.
 */
export function pageActions(reload) {
  const outcome = h("div", { class: "outcome", "aria-live": "polite" });

  /** @type {(label: string, icon: string, work: () => Promise<unknown>) => HTMLButtonElement} */
  const action = (label, icon, work) => {
    const control = button(label, { icon, onclick: () => run(() => work().finally(reload)) });
    const run = runner(control, outcome);
    return control;
  };
  return { action, outcome };
}

/**
 * One button for Pause and Resume, which does what its label says.
 * @param {ReturnType<typeof pageActions>["action"]} action
 * @param {(route: "pause" | "resume") => Promise<unknown>} post
 */
export function pauseButton(action, post) {
  let offersResume = false;
  const element = action("Pause", "pause", () => post(offersResume ? "resume" : "pause"));
  /** @param {{ isPaused: boolean, mayChange: boolean }} state */
  function update({ isPaused, mayChange }) {
    element.hidden = !mayChange;
    if (isPaused === offersResume) return;
    offersResume = isPaused;
    element.replaceChildren(icon(isPaused ? "play" : "pause"), h("span", {}, isPaused ? "Resume" : "Pause"));
  }
  return { element, update };
}
