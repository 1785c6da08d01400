// Says why the console's modules did not load. This is a classic script, because a browser requests modules with an
// Origin header, which the node refuses behind a proxy that has replaced the Host header.
"use strict";
addEventListener("error", async ({ target }) => {
  if (!(target instanceof HTMLScriptElement) || target.type !== "module") return;
  /** @type {(tag: string, className: string, textContent?: string) => HTMLElement} */
  const element = (tag, className, textContent) => Object.assign(document.createElement(tag), { className, textContent });
  const notice = element("div", "notice error");
  notice.setAttribute("role", "alert");
  notice.append(element("p", "notice-title", "The console could not be loaded"), element("p", "",
    `Reload the page. Behind a proxy, the proxy must forward the Host header as ${location.host}, or the node's cors_origins must include ${location.origin}.`));
  document.querySelector("main")?.replaceChildren(notice);
  // A POST has an Origin header too, and its response can be read.
  const problem = await fetch(target.src, { method: "POST" }).then((response) => response.json()).catch(() => null);
  if (problem?.code === "origin_not_allowed") notice.append(element("p", "", `The node says: ${problem.detail}.`));
}, true);
