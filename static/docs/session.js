// On a node with authentication, says whose rights the requests on this page have.

import { ApiError, whoami } from "../js/api.js";
import { h } from "../js/dom.js";

/** @param {...unknown} content */
function show(...content) {
  document.documentElement.classList.add("secured");
  document.querySelector(".top")?.after(h("p", { class: "session-note", role: "status" }, content));
}

try {
  const { name, roles, method } = await whoami();
  if (method !== "anonymous") show("Requests from this page run as ", h("strong", {}, name), ".");
  if (method !== "anonymous" && roles.includes("admin")) document.getElementById("nav-security")?.removeAttribute("hidden");
} catch (error) {
  if (error instanceof ApiError && error.status === 401) {
    show("This node requires authentication. ", h("a", { href: "../#/api" }, "Log in"), " to try out requests, or enter a token under Authorize.");
  }
}
