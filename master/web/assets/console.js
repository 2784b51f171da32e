// Updates a live page in place, runs the downtime clock, searches while typing, and copies commands. Every page also works without this file.
"use strict";

const POLL_MS = 800;
const TIMEOUT_MS = 8000;
const TYPING_MS = 150;
const FEEDBACK_MS = 1500;
const TOAST_MS = 5000;
const CLOCK_MS = 100;
// The browser sets these, not the master.
const OWN_ATTRIBUTES = ["open", "aria-busy"];

const keyOf = (node) => node.nodeName + (node.getAttribute?.("id") ?? node.getAttribute?.("data-key") ?? "");

// Makes `node` equal to `fresh` with few changes, which preserves focus, selection, scrolling and input.
function morph(node, fresh) {
  if (node.isEqualNode(fresh)) return;
  if (node.nodeType !== Node.ELEMENT_NODE) {
    node.nodeValue = fresh.nodeValue;
    return;
  }
  if (node.matches("[data-copy]") && fresh.matches("[data-copy]")) return;
  for (const name of node.getAttributeNames()) {
    if (!fresh.hasAttribute(name) && !OWN_ATTRIBUTES.includes(name)) node.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  morphChildren(node, fresh);
}

function morphChildren(parent, fresh) {
  const unused = [...parent.childNodes];
  const children = [...fresh.childNodes].map((wanted) => {
    const index = unused.findIndex((child) => keyOf(child) === keyOf(wanted));
    if (index < 0) return wanted;
    const [child] = unused.splice(index, 1);
    morph(child, wanted);
    return child;
  });
  unused.forEach((child) => child.remove());
  children.forEach((child, index) => {
    if (parent.childNodes[index] !== child) parent.insertBefore(child, parent.childNodes[index] ?? null);
  });
}

let updatedAt = Date.now();
let latestRequest = 0;

async function update() {
  const request = ++latestRequest;
  const offline = document.getElementById("offline");
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.redirected) return location.assign(response.url);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (request !== latestRequest) return;
    if (response.status >= 500 || !page.getElementById("session")) throw new Error(response.statusText);
    const focused = document.activeElement;
    for (const id of ["main", "session"]) morph(document.getElementById(id), page.getElementById(id));
    if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
    document.title = page.title;
    updatedAt = Date.now();
    offline.hidden = true;
  } catch {
    const seconds = Math.round((Date.now() - updatedAt) / 1000);
    offline.firstElementChild.textContent = seconds < 120 ? `${seconds}s` : `${Math.round(seconds / 60)}m`;
    offline.hidden = false;
  }
}

async function poll() {
  if (!document.hidden) await update();
  setTimeout(poll, POLL_MS);
}

// Advances the downtime between two updates. From a minute on, the updates suffice.
function tick() {
  const clock = document.querySelector("[data-clock]");
  if (!clock || !document.getElementById("offline").hidden) return;
  const ms = Number(clock.dataset.clock) + Date.now() - updatedAt;
  // The forms of `dm_model::human::duration`. From two minutes on, the clock changes only with the page.
  if (ms < 1000) clock.textContent = `${ms} ms`;
  else if (ms < 10000) clock.textContent = `${Math.floor(ms / 100) / 10} s`;
  else if (ms < 120000) clock.textContent = `${Math.floor(ms / 1000)} s`;
}

// Changes the address without loading it. An empty value removes a parameter.
function setParameters(values) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(values)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  history.replaceState(null, "", url);
}

let typing;
document.addEventListener("input", ({ target }) => {
  if (target.id !== "search") return;
  clearTimeout(typing);
  typing = setTimeout(() => {
    setParameters({ q: target.value, page: "" });
    update();
  }, TYPING_MS);
});

document.addEventListener("keydown", (event) => {
  const search = document.getElementById("search");
  if (event.key !== "/" || !search || event.target.matches("input, textarea, select")) return;
  event.preventDefault();
  search.focus();
});

// navigator.clipboard exists only with HTTPS or on localhost.
document.addEventListener("click", ({ target }) => {
  if (!target.matches("[data-copy]")) return;
  getSelection().selectAllChildren(target.previousElementSibling);
  if (!document.execCommand("copy")) return;
  getSelection().removeAllRanges();
  target.textContent = "Copied";
  setTimeout(() => (target.textContent = "Copy"), FEEDBACK_MS);
});

// A double click must not send a command twice.
document.addEventListener("submit", (event) => {
  if ((event.submitter?.formMethod || event.target.method) !== "post") return;
  if (event.target.ariaBusy) event.preventDefault();
  event.target.ariaBusy = "true";
});
addEventListener("pageshow", () => document.querySelectorAll("form").forEach((form) => (form.ariaBusy = null)));

const toast = document.querySelector(".toast");
if (toast) {
  setParameters({ done: "" });
  setTimeout(() => toast.remove(), TOAST_MS);
}
if ("live" in document.body.dataset) {
  setTimeout(poll, POLL_MS);
  setInterval(tick, CLOCK_MS);
}
