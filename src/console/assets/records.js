// Adds expandable rows, copying, counting and the live tail to the pages of records. It runs after console.js,
// and inserts only HTML that the server has escaped.
"use strict";

const TAIL_ROWS = 200;
const RECONNECT_MS = 2000;
const ROW = "tr[data-record]";
const allRows = () => [...document.querySelectorAll(ROW)];
const detailsOf = (row) => (row.nextElementSibling?.matches(".details") ? row.nextElementSibling : null);
const parse = async (response) => new DOMParser().parseFromString(await response.text(), "text/html");
// The row that was expanded last, from which the keys j and k move.
let currentRow = null;

// Fetches from the console, and throws the message of its error page.
async function load(url, signal = AbortSignal.timeout(30000)) {
  const response = await fetch(url, { signal }).catch(() => {
    throw new Error("This node does not respond.");
  });
  if (response.redirected) throw new Error("Your session has ended. Reload the page to sign in.");
  if (response.ok) return response;
  const message = (await parse(response)).querySelector("[role=alert] p")?.textContent;
  throw new Error(message ?? `The request failed with status ${response.status}.`);
}

function errorNotice(error) {
  return Object.assign(document.createElement("p"), { className: "notice bad", role: "alert", textContent: error.message });
}

async function showRecord(details, url) {
  details.dataset.shown = url;
  const content = await load(url).then(parse).then((page) => page.querySelector(".record"), errorNotice);
  if (details.dataset.shown !== url) return;
  for (const part of content.querySelectorAll("[id]")) part.removeAttribute("id");
  details.cells[0].replaceChildren(content);
}

function collapse(row) {
  detailsOf(row)?.remove();
  row.querySelector(".expand").ariaExpanded = "false";
}

async function expand(row) {
  currentRow = row;
  if (detailsOf(row)) return;
  const details = Object.assign(document.createElement("tr"), { className: "details" });
  Object.assign(details.insertCell(), { colSpan: row.cells.length, textContent: "Loading…" });
  row.after(details);
  row.querySelector(".expand").ariaExpanded = "true";
  await showRecord(details, row.querySelector("a").href);
}

// Expands the neighbouring row, which may be on the neighbouring page. `direction` is "next" or "prev".
async function step(from, direction) {
  const rows = allRows();
  const row = rows[rows.indexOf(from) + (direction === "next" ? 1 : -1)];
  if (!row) {
    const link = find(`.pager [rel=${direction}], main > .record [rel=${direction}]`);
    if (link) location.href = link.href + (rows.length > 0 ? `#${direction}` : "");
    return;
  }
  if (from) collapse(from);
  await select(row);
}

async function select(row) {
  row.querySelector(".expand").focus();
  await expand(row);
  if (row !== currentRow) return;
  detailsOf(row)?.scrollIntoView({ block: "nearest" });
  row.scrollIntoView({ block: "nearest" });
}

async function writeClipboard(text) {
  if (navigator.clipboard?.write) {
    // Safari requires the write to start during the click, before the text has arrived.
    const blob = text.then((it) => new Blob([it], { type: "text/plain" }));
    return navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]);
  }
  // Without HTTPS, only localhost has the Clipboard API.
  const value = await text;
  document.oncopy = (event) => {
    event.clipboardData.setData("text/plain", value);
    event.preventDefault();
  };
  const isCopied = document.execCommand("copy");
  document.oncopy = null;
  if (!isCopied) throw new Error("The browser does not allow copying.");
}

async function copy(button) {
  const record = button.closest(".record");
  record.querySelector("[role=alert]")?.remove();
  const text = load(button.dataset.url).then((response) => response.arrayBuffer())
    .then((bytes) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes));
  try {
    await Promise.all([text, writeClipboard(text)]);
    button.dataset.text ??= button.textContent;
    button.textContent = "Copied";
    setTimeout(() => { button.textContent = button.dataset.text; }, 1500);
  } catch (error) {
    record.querySelector(".actions").after(errorNotice(error));
  }
}

function onRecordClick(event) {
  const [link, row, details, button] = ["a", ROW, ".details", ".copy"].map((it) => event.target.closest(it));
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (button) {
    copy(button);
  } else if (row && !link && (getSelection().isCollapsed || event.target.matches(".expand"))) {
    if (detailsOf(row)) collapse(row);
    else expand(row);
  } else if (details && link?.matches("[rel], .segments a")) {
    event.preventDefault();
    if (link.rel) step(details.previousElementSibling, link.rel);
    else showRecord(details, link.href);
  }
}

function onRecordKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, textarea, select")) return;
  if (event.key === "j" || event.key === "k") step(currentRow, event.key === "j" ? "next" : "prev");
  else if (event.key === "Escape") allRows().forEach(collapse);
}

// Updates a row whose transaction has ended.
function showDecision(event) {
  const update = Object.assign(document.createElement("tbody"), { innerHTML: event.data }).rows[0];
  const row = allRows().find((it) => it.dataset.record === update.dataset.record);
  if (!row) return;
  row.className = update.className;
  row.lastElementChild.replaceWith(update.lastElementChild);
  const details = detailsOf(row);
  if (details) showRecord(details, details.dataset.shown);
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
    const reading = find(".details");
    const top = reading?.getBoundingClientRect().top;
    for (const row of rows) find(".records tbody").insertAdjacentHTML("afterbegin", row);
    for (const row of allRows().slice(TAIL_ROWS)) if (!detailsOf(row)) row.remove();
    // An expanded record stays where it is on the screen.
    if (reading && top < innerHeight) scrollBy(0, reading.getBoundingClientRect().top - top);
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

  // The browser's own reconnection would repeat an outdated list of undecided rows.
  function reconnect() {
    const failed = source;
    if (failed.readyState === EventSource.CLOSED) return stop("The live tail was rejected. Too many may be open, or your session has ended.");
    failed.close();
    status.textContent = "Reconnecting…";
    setTimeout(() => source === failed && !document.hidden && start(), RECONNECT_MS);
  }

  function start() {
    button.ariaPressed = "true";
    status.textContent = "Connecting…";
    const undecided = allRows().filter((row) => row.matches(".undecided")).reverse();
    url.searchParams.set("undecided", undecided.map((row) => row.dataset.record).join("_"));
    source = new EventSource(url);
    source.onmessage = show;
    source.onerror = reconnect;
    source.addEventListener("decided", showDecision);
    source.addEventListener("failure", (event) => stop(`The live tail stopped: ${event.data}`));
  }

  // A filter that is typed but not yet applied is applied first.
  const form = find("#search");
  const query = () => new URLSearchParams(new FormData(form)).toString();
  const applied = query();
  button.addEventListener("click", () => {
    if (source) stop("Paused");
    else if (query() === applied) start();
    else location.href = `?${query()}#tail`;
  });
  if (location.hash === "#tail") start();
  // Browsers allow few connections per host, so a hidden tab releases its own.
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) source?.close();
    else if (source) start();
  });
}

// Shows each line of the server's progress in place of the previous one.
async function count(event) {
  event.preventDefault();
  const button = event.target;
  const status = find("#status");
  button.disabled = true;
  status.textContent = "Counting…";
  try {
    const response = await load(`${button.formAction}?${new URLSearchParams(new FormData(button.form))}`, null);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = (text + chunk.value).split("\n");
      text = lines.pop();
      if (lines.length > 0) status.textContent = lines.at(-1);
    }
  } catch (error) {
    status.textContent = `The count failed: ${error.message}`;
  }
  button.disabled = false;
}

// The partition and the null value of a copy no longer apply once the user has edited it.
function setUpProduceForm(form) {
  const { destination, key, value, format, partition } = form.elements;
  let isPartitionChosen = !new URL(location.href).searchParams.has("source");
  form.addEventListener("input", ({ target }) => {
    isPartitionChosen ||= target === partition;
    if (!isPartitionChosen && (target === key || target === destination)) partition.value = "";
    if (target === value && format.value === "null") format.value = "";
  });
}

if (find(".records, .record")) {
  document.addEventListener("click", onRecordClick);
  document.addEventListener("keydown", onRecordKey);
  const reached = { "#next": allRows().at(0), "#prev": allRows().at(-1) }[location.hash];
  if (reached) select(reached);
}
if (find("#tail")) setUpTail(find("#tail"));
find("#count")?.addEventListener("click", count);
if (find("#destination")) setUpProduceForm(find("#destination").form);
