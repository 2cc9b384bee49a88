// Adds the theme switch, periodic refreshes, the live tail and keyboard shortcuts.
// Links and forms work without this script. It inserts only HTML that the server has escaped.
"use strict";

const REFRESH_MS = 5000;
const TAIL_ROWS = 200;
const root = document.documentElement;
const find = (selector) => document.querySelector(selector);

try {
  root.dataset.theme = localStorage.getItem("milena-theme") ?? "";
} catch {
  // Storage is disabled; the system's theme applies.
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  root.dataset.theme = (root.dataset.theme || system) === "dark" ? "light" : "dark";
  localStorage.setItem("milena-theme", root.dataset.theme === system ? "" : root.dataset.theme);
}

// Narrow screens show each row as a block, in which every cell needs its column's heading.
function labelCells() {
  for (const table of document.querySelectorAll(".scroll:not(.records *) table")) {
    const headings = table.tHead.rows[0].cells;
    table.classList.add("labelled");
    for (const cell of table.querySelectorAll("td")) cell.dataset.label = headings[cell.cellIndex].textContent;
  }
}

// Whether replacing the page would disturb the user.
function isInUse() {
  return document.hidden || !getSelection().isCollapsed ||
    find("main :is(:focus-visible, input:focus, select:focus, details[open])") !== null;
}

async function refresh() {
  try {
    if (isInUse()) return;
    const response = await fetch(location.href, { signal: AbortSignal.timeout(30000) });
    if (response.redirected) return location.reload();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (isInUse()) return;
    const scrolled = [...document.querySelectorAll(".scroll")].map((table) => table.scrollLeft);
    const search = find("main form[role=search]");
    if (search) page.querySelector("main form[role=search]")?.replaceWith(search);
    find("main").replaceChildren(...page.querySelector("main").childNodes);
    labelCells();
    document.querySelectorAll(".scroll").forEach((table, index) => { table.scrollLeft = scrolled[index]; });
  } catch {
    if (find("#offline")) return;
    const notice = Object.assign(document.createElement("p"), { id: "offline", className: "notice bad", role: "alert" });
    notice.textContent = "This node does not respond, so the page is out of date. Retrying…";
    find(".heading").after(notice);
  } finally {
    setTimeout(refresh, REFRESH_MS);
  }
}

function setUpTail(button) {
  const url = new URL(button.dataset.url, location.href);
  const status = find("#status");
  let source = null;
  let received = 0;
  let skipped = 0;

  function stop(message) {
    source?.close();
    source = null;
    button.ariaPressed = "false";
    status.textContent = message;
  }

  function show(event) {
    url.searchParams.set("cursor", event.lastEventId);
    const [count, ...rows] = event.data.split("\n");
    const body = find(".records tbody");
    for (const row of rows) body.insertAdjacentHTML("afterbegin", row);
    while (body.rows.length > TAIL_ROWS) body.lastElementChild.remove();
    if (rows.length > 0) {
      find(".records").hidden = false;
      find(".empty")?.remove();
    }
    received += rows.length;
    skipped += Number(count);
    const text = `Live: ${received.toLocaleString("en")} new` +
      (skipped > 0 ? `, ${skipped.toLocaleString("en")} skipped to keep up` : "");
    if (status.textContent !== text) status.textContent = text;
  }

  function start() {
    button.ariaPressed = "true";
    status.textContent = "Connecting…";
    source = new EventSource(url);
    source.onmessage = show;
    source.addEventListener("failure", (event) => stop(`The live tail stopped: ${event.data}`));
    source.onerror = () => {
      if (source.readyState === EventSource.CLOSED) stop("The live tail was rejected. Too many may be open, or your session has ended.");
      else status.textContent = "Reconnecting…";
    };
  }

  button.addEventListener("click", () => (source ? stop("Paused") : start()));
  // Browsers allow few connections per host, so a hidden tab releases its own.
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) source?.close();
    else if (source) start();
  });
}

function onKey(event) {
  const search = find("input[type=search]");
  if (event.key === "/" && search && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    search.focus();
  } else if (event.key === "Escape") {
    find("details[open] summary")?.focus();
    find("details[open]")?.removeAttribute("open");
  }
}

document.addEventListener("DOMContentLoaded", () => {
  // A confirmation is shown once, and not again after a reload.
  const url = new URL(location.href);
  if (url.searchParams.has("done")) {
    url.searchParams.delete("done");
    history.replaceState(null, "", url);
  }
  const sections = find(".sidebar nav");
  const current = find(".sidebar [aria-current]");
  if (current) sections.scrollLeft = current.offsetLeft - (sections.clientWidth - current.offsetWidth) / 2;
  labelCells();
  find("#theme")?.addEventListener("click", switchTheme);
  document.addEventListener("keydown", onKey);
  document.addEventListener("click", (event) => {
    if (!event.target.closest("details")) find("details[open]")?.removeAttribute("open");
  });
  for (const control of document.querySelectorAll("form[role=search] > select, form[role=search] .check input")) {
    control.addEventListener("change", () => control.form.requestSubmit());
  }
  if (find("#tail")) setUpTail(find("#tail"));
  if (find("main[data-live]")) setTimeout(refresh, REFRESH_MS);
});
