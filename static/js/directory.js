// Consumer groups and queues: the frame of the list of them, and of the page of one. The node lists
// names only, and is asked about each that is shown.

import { linkSearch, param, setParams } from "./address.js";
import { button, failure, h, markStale, noneVisible, notice, painted, poll, select, setText, stateDot, table } from "./dom.js";
import { count, plural } from "./format.js";
import { hasHealth, loadHealth, statusOf } from "./health.js";
import { recall, remember } from "./place.js";
import { isAdmin } from "./session.js";

const PAGE = 50;
/** Questions on their way at once. */
const AT_ONCE = 6;

/**
 * Fills the page with a list. `list()` gives the `names` and why some may be `missing`, `describe(name)` what there is to say about
 * one, `stateOf` how that is, in words; `columns` are of rows `{ name, found }`, where `found` is
 * nothing until the node has answered. Only the shown rows are described, so columns sort by the row's
 * `summary`, which `list()` gives in the map `summaries`. `label` gives the text that is shown for a name.
 * `states` are the choices of a filter, by their name in the address: each has a `label` and `has(summary, health)`.
 */
export function directory(root, signal, { title, noun, href, label = (name) => name, list, describe, stateOf, columns, actions = [], states = {}, nothing }) {
  const search = h("input", { type: "search", placeholder: "Name contains…", "aria-label": `Show ${noun}s whose name contains`, autocomplete: "off", spellcheck: "false" });
  const choices = Object.entries(states).map(([value, one]) => [value, one.label]);
  const choice = select([["", "All states"], ...choices], param("state"), { name: "state", class: "state-filter", "aria-label": `Show ${noun}s in this state` });
  const summary = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const body = h("div", {}, notice("loading", `Loading ${noun}s`));
  const more = h("div", { class: "row center", hidden: true });
  const known = new Map();
  let names = [];
  let summaries;
  let healthOf = null;
  let limit = recall("limit") ?? PAGE;

  const empty = isAdmin() ? nothing : noneVisible(noun);
  const none = notice("empty", `No ${noun} matches the search`, "The search is case-sensitive.");
  const noneInState = notice("empty", `No ${noun} in this state matches`);
  const state = ({ name, found }) => {
    if (found === null) return { state: "down", text: "Could not be read" };
    const activity = found === undefined ? { state: "unknown", text: "…" } : stateOf(found);
    return healthOf ? statusOf(healthOf(noun, name), activity) : activity;
  };
  const rows = table(title, [
    { label: "Name", align: "main", sort: ({ name }) => name, node: ({ name }) => h("a", { class: "strong", href: href(name) }, label(name)) },
    { label: "State", paint: painted(() => stateDot(state)) },
    ...columns,
  ], (row) => row.name, { onSort: () => { paint(); load(); } });
  const card = h("div", { class: "card flush scroll" }, rows.element);

  const matching = () => rows.order.sorted(names.filter((name) => label(name).includes(search.value.trim()))
    .map((name) => ({ name, found: known.get(name), summary: summaries?.get(name) }))
    .filter((row) => choice.value === "" || states[choice.value].has(row.summary, healthOf(noun, row.name))));
  function paint() {
    const found = matching();
    const shown = found.slice(0, limit);
    rows.update(shown);
    const inNeed = found.filter((row) => ["degraded", "down"].includes(state(row).state)).length;
    const attention = inNeed === 0 ? "" : `, ${count(inNeed)} ${inNeed === 1 ? "needs" : "need"} attention`;
    setText(summary, `${plural(found.length, noun)}${attention}`);
    const wanted = names.length === 0 ? empty : found.length !== 0 ? card : choice.value === "" ? none : noneInState;
    if (body.firstChild !== wanted) body.replaceChildren(wanted);
    more.hidden = found.length <= limit;
  }
  more.append(button("Show more", { onclick: () => { limit *= 2; remember("limit", limit); load(); } }));

  async function load() {
    try {
      const [listed, health] = await Promise.all([list(), hasHealth(noun) && loadHealth(signal, { kind: noun })]);
      healthOf = health;
      markStale(body, false);
      ({ names, summaries } = listed);
      errors.replaceChildren(...(listed.missing === undefined ? [] : [notice("warning", "The list may be incomplete", listed.missing)]));
    } catch (error) {
      if (signal.aborted) return;
      errors.replaceChildren(notice("error", `The ${noun}s could not be read`, error.message));
      markStale(body, true);
      healthOf &&= () => undefined;
      paint();
      setText(summary, names.length === 0 ? "" : "Showing the last known state");
      if (body.firstChild !== card) body.replaceChildren();
      return;
    }
    for (const name of known.keys()) if (!names.includes(name)) known.delete(name);
    paint();
    const asked = matching().slice(0, limit).map(({ name }) => name);
    await Promise.all(Array.from({ length: AT_ONCE }, async () => {
      while (asked.length !== 0 && !signal.aborted) {
        const name = asked.shift();
        try {
          known.set(name, await describe(name));
        } catch (error) {
          if (error.code !== "group_not_found") known.set(name, null);
        }
        paint();
      }
    }));
  }

  linkSearch(search);
  search.addEventListener("input", () => { limit = PAGE; load(); });
  choice.addEventListener("change", () => {
    setParams({ state: choice.value });
    limit = PAGE;
    load();
  });
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("h1", { tabindex: "-1" }, title), summary),
      h("div", { class: "row" }, search, choices.length !== 0 && choice, actions)),
    errors, body, more);
  poll(signal, 3000, load);
}

/**
 * Fills the page of one. `load(health)` asks about it, shows that in the `body`, and answers what `stateOf`
 * has words for. Gives a function that does so at once. `label` is shown for the name.
 */
export function single(root, signal, { title, noun, name, label = name, stateOf, buttons, body, load }) {
  const state = stateDot((status) => status);
  const actions = h("div", { class: "row" }, buttons);
  const errors = h("div", {}, notice("loading", `Loading the ${noun}`));
  const show = (wanted) => { for (const part of [state.element, actions, body]) part.hidden = !wanted; };
  show(false);
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("p", { class: "crumbs" }, h("a", { href: `#/${noun}s` }, title)), h("h1", { tabindex: "-1", class: "name" }, label), state.element),
      actions),
    errors, body);

  async function refresh() {
    try {
      const health = (await loadHealth(signal, { kind: noun, name }))(noun, name);
      state.set(statusOf(health, stateOf(await load(health))));
      errors.replaceChildren();
      markStale(body, false);
      show(true);
    } catch (error) {
      if (signal.aborted) return;
      state.set(statusOf(undefined));
      markStale(body, true);
      const missing = error.code === "group_not_found";
      if (missing || error.denied) show(false);
      errors.replaceChildren(missing
        ? notice("empty", `There is no such ${noun}`, error.message, h("a", { class: "button plain", href: `#/${noun}s` }, `Back to the ${noun}s`))
        : failure(`The ${noun} could not be read`, error));
    }
  }
  poll(signal, 2000, refresh);
  return refresh;
}
