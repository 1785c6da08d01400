// The reader's place on a page: how far it is scrolled, and which part of a list it shows. The history entry keeps it for Back.

/** How long the parts of a page may take to load. Each moves what is below it. */
const LOADING_MS = 5000;

/** @type {(name: string) => any} */
export const recall = (name) => history.state?.[name];

/**
 * @param {string} name
 * @param {unknown} value
 */
export function remember(name, value) {
  // Browsers limit how often an entry is replaced.
  if (JSON.stringify(recall(name)) !== JSON.stringify(value)) history.replaceState({ ...history.state, [name]: value }, "");
}

/**
 * Scrolls to where the reader was, while the page loads, and then follows their scrolling.
 * @param {AbortSignal} signal That of the page.
 */
export function keepScrollPosition(signal) {
  history.scrollRestoration = "manual";
  const top = recall("scroll") ?? 0;
  const growth = new ResizeObserver(() => scrollTo(0, top));
  const stop = () => growth.disconnect();
  scrollTo(0, top);
  if (top !== 0) growth.observe(document.body);
  setTimeout(stop, LOADING_MS);
  signal.addEventListener("abort", stop);
  // The page must not move under a reader who has gone on.
  for (const event of ["wheel", "pointerdown", "keydown"]) addEventListener(event, stop, { signal, passive: true });
  // A click may leave the page before the scrolling has ended.
  for (const event of ["scrollend", "click"]) addEventListener(event, () => remember("scroll", scrollY), { signal, capture: true });
}
