// The buttons that act at once, on the page of something that can be paused.

import { button, h, notice } from "./dom.js";

/**
 * Returns the Pause and Resume buttons, `action` to make more like them, and `outcome`, which shows their failures.
 * @param {(route: "pause" | "resume") => Promise<unknown>} post
 * @param {() => Promise<void>} reload Loads the page's data again.
 */
export function pageActions(post, reload) {
  const outcome = h("div", { class: "outcome", "aria-live": "polite" });

  /** @type {(label: string, icon: string, work: () => Promise<unknown>) => HTMLButtonElement} */
  const action = (label, icon, work) => {
    const control = button(label, {
      icon,
      async onclick() {
        control.disabled = true;
        outcome.replaceChildren();
        await work().catch((error) => outcome.replaceChildren(notice("error", error.denied ? "Not allowed" : "The request failed", error.message)));
        await reload();
        control.disabled = false;
        // A disabled or hidden button loses the keyboard focus.
        if (document.activeElement === document.body) [control, pause, resume].find((one) => !one.hidden)?.focus();
      },
    });
    return control;
  };
  const pause = action("Pause", "pause", () => post("pause"));
  const resume = action("Resume", "play", () => post("resume"));
  return { pause, resume, action, outcome };
}
