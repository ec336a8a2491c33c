// Refreshes live pages and adds buttons that copy commands. Every page also works without this script.
"use strict";

const REFRESH_MS = 5000;
const TIMEOUT_MS = 30000;
const FOCUSABLE = "a[href], button, input, select, textarea, summary, [tabindex]";

const main = document.querySelector("main");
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
  if (!control.hidden) setTimeout(keepRefreshing, REFRESH_MS);
}

addCopyButtons();
if (control) {
  control.hidden = false;
  setTimeout(keepRefreshing, REFRESH_MS);
}
