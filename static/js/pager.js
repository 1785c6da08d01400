// Previous and Next for a list whose pages have tokens.

import { button, h, setText } from "./dom.js";
import { count } from "./format.js";

/** @param {() => Promise<void>} read Reads the page of the last of `tokens`, and calls `show` with the token of the next. */
export function tokenPager(read) {
  /** The tokens of the pages from the second to the shown one. */
  const tokens = /** @type {string[]} */ ([]);
  /** @type {string | undefined} */
  let next;
  const back = button("Previous", { onclick: () => turn(back, on) });
  const on = button("Next", { onclick: () => turn(on, back) });
  const where = h("span", { class: "hint" });
  const element = h("div", { class: "row center", hidden: true }, back, where, on);

  /** @type {(pressed: HTMLButtonElement, other: HTMLButtonElement) => Promise<void>} */
  async function turn(pressed, other) {
    if (pressed === back) tokens.pop();
    else if (next !== undefined) tokens.push(next);
    next = undefined;
    await read();
    // A disabled button loses the keyboard focus.
    if (pressed.disabled) other.focus({ preventScroll: true });
  }

  /** @param {string} [token] */
  function show(token) {
    next = token;
    [back.disabled, on.disabled] = [tokens.length === 0, next === undefined];
    element.hidden = back.disabled && on.disabled;
    setText(where, `Page ${count(tokens.length + 1)}`);
  }
  return { element, tokens, show };
}
