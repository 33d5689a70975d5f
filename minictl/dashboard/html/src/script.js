// The dashboard's script: exchanges the key in the URL for a token, and keeps #view current. minictl renders all HTML.
"use strict";

const REFRESH_MS = 2000;
// While a section is loading, the first refreshes come sooner.
const HURRY_MS = 400;
const HURRIED_REFRESHES = 8;
// minictl never waits for a slow section, so a longer delay means that it has exited or is suspended.
const REQUEST_TIMEOUT_MS = 8000;
const COPIED_MS = 2000;
// A search starts after this pause in typing.
const TYPING_MS = 150;
// A hidden tab updates only the problem count in its title.
const HIDDEN_REFRESH_MS = 30000;
const UNKNOWN_COUNT = "(?)";

const view = document.getElementById("view");
const address = () => location.pathname + location.search;
const searchField = () => document.getElementById("search");

// Web storage is scoped to one port, whereas a cookie would be sent to every loopback port.
// If the browser blocks storage, the token lasts for one view.
function storage(area, name) {
  let own = null;
  return {
    get() { try { return window[area].getItem(name); } catch { return own; } },
    set(value) { try { window[area].setItem(name, value); } catch { own = value; } },
  };
}

const token = storage("localStorage", "token");
const scrollPosition = () => storage("sessionStorage", "scroll " + address());

// ---------------------------------------------------------------------------------------------------- DOM updates

// DOM nodes with the same name are matched in order.
function nameOf(node) {
  return node.nodeName + " " + (node.nodeType === Node.ELEMENT_NODE ? node.id || node.dataset.key || "" : "");
}

function updateChildren(parent, model) {
  const unmatched = new Map();
  for (const child of [...parent.childNodes].reverse()) {
    const name = nameOf(child);
    if (!unmatched.has(name)) unmatched.set(name, []);
    unmatched.get(name).push(child);
  }
  const children = [...model.childNodes].map((wanted) => {
    const present = unmatched.get(nameOf(wanted))?.pop();
    if (present) update(present, wanted);
    return present ?? wanted;
  });
  for (const rest of unmatched.values()) rest.forEach((child) => child.remove());
  // A node that moves loses its focus and its selection, so only a node in the wrong position moves.
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
}

function update(node, model) {
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.nodeValue !== model.nodeValue) node.nodeValue = model.nodeValue;
    return;
  }
  if (node.hasAttribute("data-follow") && hasSelection(node)) return;
  const isUsers = (name) => name === "open" || name === "data-copied";
  for (const { name } of [...node.attributes]) {
    if (!isUsers(name) && !model.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (!isUsers(name) && node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  updateChildren(node, model);
}

// A log stops updating while the user selects text in it. Everything else keeps updating, so it is never stale.
function hasSelection(log) {
  const selection = getSelection();
  return !selection.isCollapsed && log.contains(selection.anchorNode);
}

function show(html) {
  const model = document.createElement("template");
  model.innerHTML = html;
  const logs = () => [...view.querySelectorAll("[data-follow]")];
  const scrolledUp = logs().filter((log) => log.scrollHeight - log.scrollTop - log.clientHeight > 4);
  const focused = document.activeElement;
  const focusedLink = focused.getAttribute("href");
  const hadSearchField = searchField() !== null;

  updateChildren(view, model.content);

  if (!hadSearchField) searchField().value = new URLSearchParams(location.search).get("q") ?? "";
  for (const log of logs()) {
    if (!scrolledUp.includes(log)) log.scrollTop = log.scrollHeight;
  }
  if (document.activeElement !== focused) {
    // A pod that fails moves into another list, where it has a new link.
    const twin = focusedLink && [...view.querySelectorAll("a")].find((a) => a.getAttribute("href") === focusedLink);
    (focused.isConnected ? focused : twin)?.focus({ preventScroll: true });
  }
  showTitle(view.querySelector("main").dataset.count);
}

function showTitle(problemCount) {
  document.title = `${problemCount} ${view.querySelector("main")?.dataset.title ?? "minipod"}`.trim();
}

// The browser scrolls before the view has rendered, so repeat it until everything has loaded or the user interacts.
let isArriving = true;

function scrollToStart() {
  const type = performance.getEntriesByType("navigation")[0]?.type;
  const position = type === "reload" || type === "back_forward" ? scrollPosition().get() : null;
  if (position !== null) scrollTo(0, Number(position));
  else if (location.hash) document.getElementById(location.hash.slice(1))?.scrollIntoView();
}

// Shows one of the notices "ended", "key" and "locked", or none.
function notice(shown) {
  for (const name of ["ended", "key", "locked"]) document.getElementById("notice-" + name).hidden = name !== shown;
  document.documentElement.toggleAttribute("data-stale", shown === "ended");
  if (shown === "key" || shown === "locked") view.replaceChildren();
  if (shown !== null) showTitle(shown === "ended" ? UNKNOWN_COUNT : "");
}

// ------------------------------------------------------------------------------------------------------- requests

// The response body, or null if minictl refuses the secret.
async function ask(path, secret) {
  const headers = { Authorization: "Bearer " + secret };
  const response = await fetch(path, { headers, credentials: "omit", signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
  if (response.status === 401) return null;
  if (!response.ok) throw new Error(response.statusText);
  return response.text();
}

let key = null;
let hadKey = false;

function takeKey() {
  const found = location.hash.match(/^#key=(\w*)/);
  if (!found) return;
  [key, hadKey] = [found[1], true];
  history.replaceState(null, "", address());
}

let refreshes = 0;
let shownAt = 0;

// Returns the time until the next refresh, or null if the page needs a new key first.
async function refreshOnce() {
  if (key !== null) {
    const granted = await ask("/session", key);
    if (granted !== null) token.set(granted);
    key = null;
  }
  const requested = address();
  const html = token.get() === null ? null : await ask("/view" + requested, token.get());
  if (html === null) {
    notice(hadKey ? "key" : "locked");
    return null;
  }
  // The user has changed the search meanwhile.
  if (requested !== address()) return 0;
  show(html);
  notice(null);
  [hadKey, shownAt] = [false, Date.now()];
  const hurries = ++refreshes <= HURRIED_REFRESHES && view.querySelector("[data-loading]") !== null;
  if (isArriving) scrollToStart();
  isArriving &&= hurries;
  return hurries ? HURRY_MS : REFRESH_MS;
}

let timer = null;
let isRefreshing = false;

async function refresh() {
  clearTimeout(timer);
  // A background tab exchanges its key immediately, because the key expires.
  if (isRefreshing || (document.hidden && key === null)) return;
  if (shownAt > 0 && Date.now() - shownAt > REQUEST_TIMEOUT_MS) document.documentElement.toggleAttribute("data-stale", true);
  isRefreshing = true;
  const pause = await refreshOnce().catch(() => {
    notice("ended");
    return REFRESH_MS;
  });
  isRefreshing = false;
  if (pause !== null || key !== null) timer = setTimeout(refresh, pause ?? 0);
}

async function refreshHiddenTitle() {
  if (!document.hidden || token.get() === null) return;
  showTitle((await ask("/count", token.get()).catch(() => null)) ?? UNKNOWN_COUNT);
}

// The search is part of the URL, so it survives a reload and the back button. Clearing it restores the view.
function search(text) {
  const url = new URL(location);
  if (text.trim() === "") url.searchParams.delete("q");
  else url.searchParams.set("q", text);
  history.replaceState(null, "", url);
  refresh();
}

async function copy(button) {
  await navigator.clipboard.writeText(button.dataset.copy);
  const announcer = document.getElementById("announce");
  button.toggleAttribute("data-copied", true);
  announcer.textContent = "Copied";
  setTimeout(() => {
    button.removeAttribute("data-copied");
    announcer.textContent = "";
  }, COPIED_MS);
}

view.addEventListener("click", (event) => {
  const button = event.target.closest("[data-copy]");
  // Without clipboard permission, the user can copy the selected command.
  if (button) copy(button).catch(() => getSelection().selectAllChildren(button.querySelector("code") ?? button));
});
let typingTimer = null;
view.addEventListener("input", (event) => {
  clearTimeout(typingTimer);
  typingTimer = setTimeout(search, TYPING_MS, event.target.value);
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target === searchField()) return;
  event.preventDefault();
  searchField()?.focus();
});
setInterval(refreshHiddenTitle, HIDDEN_REFRESH_MS);
for (const type of ["wheel", "keydown", "pointerdown"]) {
  addEventListener(type, () => (isArriving = false), { passive: true });
}
addEventListener("pagehide", () => scrollPosition().set(String(scrollY)));
document.addEventListener("visibilitychange", refresh);
// Another tab has obtained a token.
addEventListener("storage", refresh);
// A URL that differs only in its key does not reload the page.
addEventListener("hashchange", () => {
  takeKey();
  refresh();
});

takeKey();
refresh();
