// Which page is shown and to whom, the theme, and how the node is.

import { accountMenu } from "./account.js";
import { acls } from "./acls.js";
import { pagePath } from "./address.js";
import * as api from "./api.js";
import { autoscaler } from "./autoscaler.js";
import { cluster } from "./cluster.js";
import { h, iconButton, icon, notice, poll, sentence, setText, toast } from "./dom.js";
import { TIME_ZONE } from "./format.js";
import { group } from "./group.js";
import { groupId } from "./group_id.js";
import { groups } from "./groups.js";
import { job } from "./job.js";
import { apiKeys } from "./keys.js";
import { loginPage, newIdentity } from "./login.js";
import * as monitor from "./monitor.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { keepScrollPosition } from "./place.js";
import { queue } from "./queue.js";
import { queues } from "./queues.js";
import { schedule } from "./schedule.js";
import { schedules } from "./schedules.js";
import { schemas } from "./schemas.js";
import { hasNoRights, isAdmin, isAnonymous, setUser, user, usesOidc } from "./session.js";
import { finishSignOn, isReturning } from "./sign_on.js";
import { source } from "./source.js";
import { sources } from "./sources.js";
import { showStatus } from "./status.js";
import { subject } from "./subject.js";
import { subscription } from "./subscription.js";
import { subscriptions } from "./subscriptions.js";
import { topics } from "./topics.js";
import { firstTab, topic } from "./topic.js";
import { users } from "./users.js";

/** How often the console checks for an ended session, new roles, or another login in another tab. */
const IDENTITY_POLL_MS = 5000;
const IDENTITY_TIMEOUT_MS = 5000;

const main = document.getElementById("main");
let leave = new AbortController();
let visited = false;
/** Stops the polls of the current user; `null` while the console is not shown. */
let session = null;

function notFound(root) {
  root.append(h("h1", { tabindex: "-1" }, "Not found"),
    notice("empty", "There is no such page.", "The URL may be mistyped, or from another version of the console.",
      h("a", { class: "button primary", href: "#/" }, "Go to the overview")));
}

function route() {
  const parts = pagePath().replace(/^#\/?/, "").split("/").filter((part) => part !== "");
  let names;
  try {
    names = parts.map(decodeURIComponent);
  } catch {
    names = ["?"];
  }
  const [page, name, tab] = names;
  if (page === undefined) return { title: "Overview", page: "overview", show: overview };
  if (page === "topics" && name === undefined) return { title: "Topics", page: "topics", show: topics };
  if (page === "topics" && (names.length <= 3 || (tab === "messages" && names.length === 5))) {
    return { title: name, page: "topics", show: (root, signal) => topic(root, signal, name, tab ?? firstTab(name), names.slice(3)) };
  }
  if (page === "groups" && name === undefined) return { title: "Consumer groups", page, show: groups };
  if (page === "groups" && names.length === 2) return { title: `Group ${groupId(name)}`, page, show: (root, signal) => group(root, signal, name) };
  if (page === "queues" && name === undefined) return { title: "Queues", page, show: queues };
  if (page === "queues" && names.length === 2) return { title: `Queue ${name}`, page, show: (root, signal) => queue(root, signal, name) };
  if (page === "queues" && tab === "jobs" && names.length === 4) return { title: `Job ${names[3]}`, page, show: (root, signal) => job(root, signal, name, names[3]) };
  if (page === "subscriptions" && name === undefined) return { title: "Subscriptions", page, show: subscriptions };
  if (page === "subscriptions" && names.length === 2) return { title: `Subscription ${name}`, page, show: (root, signal) => subscription(root, signal, name) };
  if (page === "sources" && name === undefined) return { title: "Sources", page, show: sources };
  if (page === "sources" && names.length === 2) return { title: `Source ${name}`, page, show: (root, signal) => source(root, signal, name) };
  if (page === "schedules" && name === undefined) return { title: "Schedules", page, show: schedules };
  if (page === "schedules" && names.length === 2) return { title: `Schedule ${name}`, page, show: (root, signal) => schedule(root, signal, name) };
  if (page === "schemas" && name === undefined) return { title: "Schemas", page, show: schemas };
  if (page === "schemas" && names.length <= 3) return { title: name, page, show: (root, signal) => subject(root, signal, name, tab ?? "latest") };
  if (page === "cluster" && name === undefined) return { title: "Cluster", page: "cluster", show: cluster };
  if (page === "cluster" && name === "autoscaler" && names.length === 2) return { title: "Autoscaler", page, show: autoscaler };
  if (page === "cluster" && name === "nodes" && names.length === 3) {
    return { title: `Node ${tab}`, page: "cluster", show: (root, signal) => node(root, signal, tab) };
  }
  if (page === "users" && name === undefined) return { title: "Users", page: "security", show: users };
  if (page === "api-keys" && name === undefined) return { title: "API keys", page: "security", show: apiKeys };
  if (page === "acls" && name === undefined) return { title: "ACLs", page: "security", show: acls };
  // The API documentation links here to log in and come back.
  if (page === "api" && name === undefined) return { title: "API", page: null, show: () => location.replace("docs/") };
  return { title: "Not found", page: null, show: notFound };
}

function show() {
  if (session === null) return;
  leave.abort();
  leave = new AbortController();
  const { title, page, show: fill } = route();
  document.title = `${title} · Pilgrimage`;
  for (const link of document.querySelectorAll(".nav a[data-page]")) {
    if (link.dataset.page !== page) {
      link.removeAttribute("aria-current");
      continue;
    }
    link.setAttribute("aria-current", "page");
    // On phones the links are wider than the page.
    link.scrollIntoView({ block: "nearest", inline: "nearest" });
  }
  main.replaceChildren();
  fill(main, leave.signal);
  keepScrollPosition(leave.signal);
  if (visited) main.querySelector("h1")?.focus({ preventScroll: true });
  visited = true;
}

/** Stops what runs for the current user, and sets the header up for `identity`. */
function switchUser(identity) {
  session?.abort();
  session = null;
  leave.abort();
  setUser(identity);
  const authenticated = user() !== null;
  document.body.classList.toggle("logged-in", authenticated);
  document.getElementById("nav-security").hidden = !(authenticated && isAdmin());
  document.getElementById("account").replaceChildren(...(authenticated ? accountMenu(identity, showLogin) : []));
  const noRights = document.getElementById("no-rights");
  noRights.hidden = !hasNoRights();
  const remedy = identity?.missing_claim
    ? `The identity provider sent no “${identity.missing_claim}” claim. Ask an administrator to check your roles there, and the node's oidc_roles_claim and oidc_scopes.`
    : usesOidc() ? "Ask an administrator for a role at the identity provider, then log in again." : "Ask an administrator for a role.";
  setText(noRights, hasNoRights() ? `You are logged in as ${identity.name}, but have no role or ACL that gives access. ${remedy}` : "");
}

function showLogin(reason, after) {
  switchUser(null);
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  document.body.classList.add("logged-out");
  document.title = "Log in · Pilgrimage";
  main.replaceChildren();
  visited = true;
  loginPage(main, reason, showConsole, after);
}

/** Shows the page that the address names. `identity` is `null` if the node has not told it yet. */
function showConsole(identity) {
  switchUser(identity);
  document.body.classList.remove("logged-out");
  session = new AbortController();
  const { signal } = session;
  monitor.start(signal);
  monitor.watch(signal, showStatus);
  show();
  if (isAnonymous()) return;
  const summary = (who) => JSON.stringify([who?.name, who?.roles, who?.rules, who?.expires_at]);
  poll(signal, IDENTITY_POLL_MS, async () => {
    const now = await identify();
    if (now !== null && !signal.aborted && summary(now) !== summary(identity)) showConsole(now);
  });
}

/** The caller's identity, or `null`. A 401 shows the login page, and the monitor reports other failures. */
function identify() {
  // The route needs no permission: a 403 comes from the browser guard, and is no denial of a user.
  return api.identity(AbortSignal.timeout(IDENTITY_TIMEOUT_MS)).catch((error) => (error.status === 403 ? { method: "anonymous" } : null));
}

const isLoggedOut = () => document.body.classList.contains("logged-out");

/** The address names the page: it must not become that of the link's target. */
function skipLink() {
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    main.focus();
  });
}

function themeButton() {
  const root = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)");
  const isDark = () => (root.dataset.theme ? root.dataset.theme === "dark" : system.matches);
  const control = iconButton("Theme", "moon", { id: "theme" });
  const paint = () => {
    const next = isDark() ? "light" : "dark";
    control.replaceChildren(icon(isDark() ? "sun" : "moon"));
    control.setAttribute("aria-label", `Use the ${next} theme`);
    control.title = `Use the ${next} theme`;
  };
  control.addEventListener("click", () => {
    root.dataset.theme = isDark() ? "light" : "dark";
    try {
      localStorage.setItem("pilgrimage.theme", root.dataset.theme);
    } catch {
      // Without storage the choice holds until the page is closed.
    }
    paint();
  });
  system.addEventListener("change", paint);
  paint();
  document.getElementById("theme").replaceWith(control);
}

/** Shows the console or the login page, after finishing a single sign-on if the browser comes from the provider. */
async function start() {
  let failure;
  if (isReturning()) {
    main.replaceChildren(notice("loading", "Logging in"));
    try {
      await finishSignOn();
      showConsole(await newIdentity());
      return;
    } catch (error) {
      failure = error;
    }
  }
  const identity = await identify();
  if (failure && identity === null) showLogin(undefined, { failure });
  else if (!isLoggedOut()) showConsole(identity);
  // An earlier session goes on, as after the browser's Back button.
  if (failure && identity !== null) toast(sentence(failure.message));
}

themeButton();
skipLink();
setText(document.getElementById("zone"), `Times are in your time zone, ${TIME_ZONE}.`);
addEventListener("hashchange", show);
api.onWarning((text) => toast(sentence(text), 20_000));

api.onUnauthorized(() => {
  if (!isLoggedOut()) showLogin(user() === null ? undefined : "Your session has ended. Log in again to continue.");
});
start();
