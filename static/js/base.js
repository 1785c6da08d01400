// The node's URL as the browser sees it, with the sub-path of a reverse proxy if there is one.

/** Has no trailing slash. This file is served from `js/` below it. */
export const BASE_URL = new URL("..", import.meta.url).href.replace(/\/$/, "");
