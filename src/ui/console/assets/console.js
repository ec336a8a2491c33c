// Refreshes live pages, adds buttons that copy commands, and updates the form of a campaign while it is filled in. Every
// page also works without this script.
"use strict";

const TIMEOUT_MS = 30000;
// How long the form waits for the next key before it searches or forecasts.
const TYPING_MS = 350;
const FOCUSABLE = "a[href], button, input, select, textarea, summary, [tabindex]";

const main = document.querySelector("main");
const refreshMs = Number(main.dataset.live);
const stale = document.getElementById("stale");
const control = document.getElementById("refresh");

function addCopyButtons() {
  if (!navigator.clipboard) return;
  for (const command of main.querySelectorAll(".command")) {
    const button = Object.assign(document.createElement("button"), { type: "button", className: "small" });
    button.textContent = "Copy";
    button.addEventListener("click", () =>
      navigator.clipboard.writeText(command.querySelector("code").textContent).then(
        () => (button.textContent = "Copied"),
        () => (button.textContent = "Not copied"),
      ),
    );
    command.append(button);
  }
}

// A refresh would take away what the visitor is typing or selecting.
function isInUse() {
  const isEdited = (field) =>
    field.matches("select")
      ? field.selectedIndex !== Math.max(0, [...field.options].findIndex((option) => option.defaultSelected))
      : field.matches("[type=checkbox], [type=radio]")
        ? field.checked !== field.defaultChecked
        : field.value !== field.defaultValue;
  const fields = [...main.querySelectorAll("input, select, textarea")];
  return fields.some((field) => field === document.activeElement || isEdited(field)) || !getSelection().isCollapsed;
}

// Replaces the content, and keeps the focus, the open sections and the scroll positions of wide tables.
function replaceContent(fresh) {
  const all = (selector) => [...main.querySelectorAll(selector)];
  const target = (element) => element.getAttribute("href") ?? element.getAttribute("aria-label") ?? element.textContent;
  const focused = all(FOCUSABLE).find((element) => element === document.activeElement);
  const alike = () => all(FOCUSABLE).filter((element) => focused && target(element) === target(focused));
  const place = alike().indexOf(focused);
  const open = all("details").map((details) => details.open);
  const scrolled = all(".scroll").map((box) => box.scrollLeft);
  main.replaceChildren(...fresh.childNodes);
  addCopyButtons();
  all("details").forEach((details, at) => (details.open = open[at] ?? details.open));
  all(".scroll").forEach((box, at) => (box.scrollLeft = scrolled[at] ?? 0));
  if (focused) (alike()[place] ?? main).focus({ preventScroll: true });
}

let shownAt = new Date();

async function refresh() {
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    // The visitor has to log in again.
    if (response.redirected) return location.assign(response.url);
    if (!response.ok) throw new Error(response.statusText);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (isInUse()) return;
    const fresh = page.querySelector("main");
    replaceContent(fresh);
    document.getElementById("age").replaceWith(page.getElementById("age"));
    // A page can stop being live, for example when its operation has ended.
    control.hidden = !fresh.hasAttribute("data-live");
    [shownAt, stale.hidden] = [new Date(), true];
  } catch {
    stale.textContent = `This page could not be refreshed. It shows the state at ${shownAt.toLocaleTimeString()}.`;
    stale.hidden = false;
  }
}

async function keepRefreshing() {
  if (control.querySelector("input").checked && !document.hidden && !isInUse()) await refresh();
  if (!control.hidden) setTimeout(keepRefreshing, refreshMs);
}

// Sends the form without leaving the page, and returns the page that the node would have shown.
async function askFor(form, part, button, signal) {
  const body = new URLSearchParams(new FormData(form));
  body.set("part", part);
  if (button) body.set(button.name, button.value);
  const signals = [AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])];
  const response = await fetch(form.getAttribute("action"), { method: "POST", body, signal: AbortSignal.any(signals) });
  if (!response.ok || response.redirected) throw new Error(response.statusText);
  return new DOMParser().parseFromString(await response.text(), "text/html");
}

// Takes the content of an element from a newer page. The focus and the scroll position of its list stay.
function takeOver(element, page) {
  const fresh = page.getElementById(element.id);
  if (!fresh || (fresh.innerHTML === element.innerHTML && !element.querySelector("input"))) return;
  const focused = element.contains(document.activeElement) ? document.activeElement.id : undefined;
  const scrolled = element.querySelector("ul")?.scrollTop;
  element.replaceChildren(...fresh.childNodes);
  if (scrolled) element.querySelector("ul")?.scrollTo(0, scrolled);
  if (focused === undefined) return;
  const card = element.closest(".card");
  (document.getElementById(focused) ?? card.querySelector("#find, #market, #budget, #goal-plays"))?.focus();
}

function enliven(form) {
  const forecast = document.getElementById("forecast");
  const timers = {};
  const soon = (work) => {
    clearTimeout(timers[work.name]);
    timers[work.name] = setTimeout(work, TYPING_MS);
  };

  let running;
  async function updateForecast() {
    running?.abort();
    const own = (running = new AbortController());
    forecast.ariaBusy = "true";
    try {
      takeOver(forecast, await askFor(form, "forecast", undefined, own.signal));
    } catch {
      if (own.signal.aborted) return;
      forecast.textContent = "No forecast is available at the moment. You can go on without one.";
    }
    forecast.ariaBusy = "false";
  }

  // Each request builds on the answer to the one before, so quick clicks lose no track.
  let [queue, waiting] = [Promise.resolve(), 0];
  function updateLists(button) {
    waiting += 1;
    queue = queue.then(async () => {
      const isForMarkets = button?.id === "add-market";
      try {
        const page = await askFor(form, "lists", button);
        for (const list of form.querySelectorAll("[data-list]")) {
          if ((list.id === "chosen-markets") === isForMarkets) takeOver(list, page);
        }
        if (isForMarkets) document.getElementById("market").value = "";
        if (button?.name.endsWith("-track")) {
          document.getElementById("track").value = page.getElementById("track").value;
          updateForecast();
        }
      } catch {
        const status = document.getElementById(isForMarkets ? "forecast" : "found-status");
        if (status) status.textContent = "The service did not answer. Try again.";
      }
      waiting -= 1;
    });
  }
  const search = () => updateLists();

  form.addEventListener("input", ({ target }) => {
    if (target.id === "find" || target.id === "track") soon(search);
    if (!["find", "display-name", "name"].includes(target.id)) soon(updateForecast);
  });
  form.addEventListener("submit", (event) => {
    const button = event.submitter;
    if (button?.value === "review") {
      sessionStorage.setItem(location.href, new FormData(form).getAll("market").filter(Boolean).join(", "));
      if (waiting === 0) return;
      // The review must have the track that was added a moment ago.
      queue.then(() => form.requestSubmit(button));
    } else if (button?.name === "use") {
      const [id, amount] = button.value.split("=");
      Object.assign(document.getElementById(id), { value: amount }).focus();
      updateForecast();
    } else if (button?.hasAttribute("data-lists")) {
      updateLists(button);
    } else if (document.activeElement.id === "find") {
      search();
    } else {
      updateForecast();
    }
    event.preventDefault();
  });

  // The browser's Back button then restores what was typed, and the lists and the forecast follow.
  form.querySelectorAll("[autocomplete]:not(#name, #owner)").forEach((input) => input.removeAttribute("autocomplete"));
  addEventListener("pageshow", () => {
    if (performance.getEntriesByType("navigation")[0]?.type !== "back_forward") return;
    // The browser does not restore the boxes that this script has added.
    const markets = sessionStorage.getItem(location.href);
    if (markets) updateLists({ id: "add-market", name: "market", value: markets });
    queue.then(() => [search, updateForecast].forEach(soon));
  });
  document.getElementById("update-forecast").hidden = true;
  const [zones, own] = [document.getElementById("time-zone"), Intl.DateTimeFormat().resolvedOptions().timeZone];
  const isUnchosen = form.hasAttribute("data-fresh") && zones.value === "UTC";
  if (isUnchosen && [...zones.options].some((option) => option.value === own)) zones.value = own;
}

// After a double click, the browser would show only the second answer, which says that the change was already made.
for (const form of document.querySelectorAll("form[data-once]")) {
  let sentAt = -Infinity;
  form.addEventListener("submit", (event) => {
    if (event.timeStamp - sentAt < TIMEOUT_MS) event.preventDefault();
    else sentAt = event.timeStamp;
  });
  addEventListener("pageshow", () => (sentAt = -Infinity));
}

const booking = document.getElementById("booking");
if (booking) enliven(booking);
addCopyButtons();
if (control) {
  control.hidden = false;
  setTimeout(keepRefreshing, refreshMs);
}
