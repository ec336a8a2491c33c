"""What must hold on every page."""

from urllib.parse import parse_qs, urlsplit

from axe_playwright_python.base import AXE_SCRIPT  # type: ignore[import-untyped]
from harness import NARROW, PATIENCE_S, WIDE, links
from playwright.sync_api import Browser, ConsoleMessage, Locator, Request, Response

# Tests put this into users' text. It must never become an element.
MARKUP = "<u id=injected>\"'&amp;"

# The method and path of each request that the console has answered without an error.
used_routes: set[str] = set()

AXE = """async (only) => {
  const found = await axe.run({ ...(only && { runOnly: only }), resultTypes: ["violations"], preload: false });
  return found.violations.map((rule) => `${rule.id}: ${rule.nodes[0].html} ${rule.nodes[0].failureSummary}`);
}"""

# The rows that have the same elements and classes as an earlier row of their table. Axe needs seconds for a long table.
REPEATED_ROWS = """() => [...document.querySelectorAll("tbody")].flatMap((table) => {
  const describe = (element) => [element.tagName, element.classList, element.textContent === ""];
  const shapes = [...table.rows].map((row) => [row, ...row.querySelectorAll("*")].map(describe).join());
  return [...table.rows].filter((_, index) => shapes.indexOf(shapes[index]) < index);
})"""

# The controls that the keyboard cannot reach, or whose focus cannot be seen. A key press must come first, because a
# browser shows the focus only to users of the keyboard.
UNREACHABLE = """() => [...document.querySelectorAll("a, button, input, select, textarea, summary, [tabindex='0']")]
  .filter((control) => control.checkVisibility() && !control.disabled)
  .filter((control) => {
    control.focus({ preventScroll: true });
    const hasFocus = control.tabIndex === 0 && document.activeElement === control;
    return !hasFocus || getComputedStyle(control).outlineStyle === "none";
  })
  .map((control) => control.outerHTML)"""


class Tab:
    """A page of the browser that records everything that goes wrong in it."""

    def __init__(self, browser: Browser, origin: str, *, scripts: bool = True) -> None:
        self.origin = origin
        self.faults: list[str] = []
        # Chromium logs an error for each such status. A test that expects one adds it here.
        self.expected_statuses: set[int] = set()
        self.tried_links: set[tuple[str, ...]] = set()
        # The nodes' certificates come from their own authority. The tests without a browser verify them.
        self.context = browser.new_context(
            base_url=origin, viewport=WIDE, java_script_enabled=scripts, ignore_https_errors=True
        )
        self.context.set_default_timeout(PATIENCE_S * 1000)
        self.page = self.context.new_page()
        self.page.on("console", self.on_message)
        self.page.on("pageerror", lambda error: self.fault(f"script error: {error}"))
        self.page.on("request", self.on_request)
        self.page.on("response", self.on_response)

    def fault(self, text: str) -> None:
        self.faults.append(f"{self.page.url}: {text}")

    def on_message(self, message: ConsoleMessage) -> None:
        is_expected = any(f"status of {status}" in message.text for status in self.expected_statuses)
        if message.type in ("error", "warning") and not is_expected:
            self.fault(f"console: {message.text} ({message.location['url']})")

    def on_request(self, request: Request) -> None:
        if not request.url.startswith(self.origin + "/") or "andante_" in request.url:
            self.fault(f"a request goes elsewhere or contains a token: {request.url}")

    def on_response(self, response: Response) -> None:
        if response.status < 400:
            used_routes.add(f"{response.request.method} {urlsplit(response.url).path}")

    def check(self) -> None:
        """Checks the open page. Its faults are collected, so that one run reports those of all pages."""
        page = self.page
        if page.locator("#injected").count():
            self.fault("markup in a user's text has become an element")
        if "`" in (page.locator("main").text_content() or ""):
            self.fault("a message has backticks")
        # A refresh would replace the elements while axe looks at them.
        page.evaluate("document.querySelector('#refresh input:checked')?.click()")
        # Folded sections have to pass too.
        folds = page.evaluate_handle("[...document.querySelectorAll('details:not([open])')]")
        folds.evaluate("(folds) => folds.forEach((fold) => (fold.open = true))")
        repeated = page.evaluate_handle(REPEATED_ROWS)
        repeated.evaluate("(rows) => rows.forEach((row) => (row.style.display = 'none'))")
        page.evaluate(AXE_SCRIPT)
        for violation in page.evaluate(AXE, None):
            self.fault(f"axe, wide and light: {violation}")
        page.keyboard.press("Tab")
        for control in page.evaluate(UNREACHABLE)[:3]:
            self.fault(f"the keyboard cannot use {control}")
        page.set_viewport_size(NARROW)
        page.emulate_media(color_scheme="dark")
        for violation in page.evaluate(AXE, ["color-contrast", "scrollable-region-focusable"]):
            self.fault(f"axe, narrow and dark: {violation}")
        repeated.evaluate("(rows) => rows.forEach((row) => (row.style.display = ''))")
        if (width := page.evaluate("document.documentElement.scrollWidth")) > NARROW["width"]:
            self.fault(f"the page is {width} pixels wide on a phone")
        page.set_viewport_size(WIDE)
        page.emulate_media(color_scheme="light")
        folds.evaluate("(folds) => folds.forEach((fold) => (fold.open = false))")

    def check_links(self) -> None:
        """Requests one link of each kind. Links are of one kind if they have the same path and the same fields."""
        for url in links(self.page):
            target = urlsplit(url)
            query = parse_qs(target.query)
            is_json = query.get("format") == ["json"]
            kind = (target.path, str(is_json), *sorted(query))
            if not url.startswith(self.origin + "/"):
                self.fault(f"a link leads elsewhere: {url}")
            elif kind not in self.tried_links:
                self.tried_links.add(kind)
                response = self.context.request.get(url)
                if not response.ok and response.status not in self.expected_statuses:
                    self.fault(f"{url} answers {response.status}: {response.text()[-400:]}")
                    continue
                if response.ok:
                    used_routes.add(f"GET {target.path}")
                if is_json and (response.headers["content-type"] != "application/json" or response.json() is None):
                    self.fault(f"{url} is not JSON")

    def text(self) -> str:
        return self.page.locator("main").inner_text()

    def enter(self, fields: dict[str, str]) -> None:
        """Types values into the fields with these names."""
        for name, value in fields.items():
            self.page.locator(f"main [name={name}]:not([type=hidden], [type=checkbox])").first.fill(value)

    def press(self, name: str) -> None:
        """Uses the first button or link whose name contains this text, with the keyboard."""
        main = self.page.locator("body")
        self.activate(main.get_by_role("button", name=name).or_(main.get_by_role("link", name=name)).first)

    def activate(self, control: Locator) -> None:
        assert control.count(), f"{self.page.url} lacks {control}:\n{self.text()}"
        with self.page.expect_navigation():
            control.press("Enter")
