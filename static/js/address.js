// The query of the console's address, as in `#/topics?q=orders`. It makes a search or an order a link.

const split = () => /** @type {RegExpMatchArray} */ (location.hash.match(/^([^?]*)\??(.*)$/s)).slice(1);

/** The address without its query, such as `#/topics`. */
export const pagePath = () => split()[0];

/** @param {string} name */
export const param = (name) => new URLSearchParams(split()[1]).get(name);

/**
 * Changes the query, without a new page or a history entry. An empty value removes its name.
 * @param {Record<string, string>} values
 */
export function setParams(values) {
  const [path, before] = split();
  const query = new URLSearchParams(before);
  for (const [name, value] of Object.entries(values)) {
    if (value === "") query.delete(name);
    else query.set(name, value);
  }
  history.replaceState(history.state, "", `${path || "#/"}${query.size === 0 ? "" : `?${query}`}`);
}

/**
 * Fills a list's search field from the address, and keeps the address up to date.
 * @param {HTMLInputElement} input
 */
export function linkSearch(input) {
  input.value = param("q") ?? "";
  input.addEventListener("input", () => setParams({ q: input.value }));
}
