// Adds the theme switch, periodic refreshes and keyboard shortcuts.
// Links and forms work without this script. It inserts only HTML that the server has escaped.
"use strict";

const REFRESH_MS = 5000;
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
  if (find("main[data-live]")) setTimeout(refresh, REFRESH_MS);
});
