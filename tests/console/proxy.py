"""Drives the console in Chromium through nginx, which ends TLS and offers it under a path.

The tests share one data directory and one browser, so they run in the order of their numbers.
"""

import json
import os
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

from checks import Tab
from harness import chromium, links
from playwright.sync_api import Browser
from proxies import MINIMAL, SECRET, Site, shipped

OWNER = "音楽"
GROUPS = f"""
[label]
roles = ["campaign"]
owners = ["{OWNER}"]

[auditors]
roles = ["reader"]
owners = ["rival"]
"""

# The attributes of any name whose value is an address outside the console's path. A field's value is not followed.
OUTSIDE = """() => [...document.querySelectorAll("*")]
  .flatMap((element) => [...element.attributes])
  .filter(({ name, value }) => name !== "value" && value.startsWith("/") && !value.startsWith("/andante/"))
  .map(({ name, value }) => `${name}=${value}`)"""


class BehindNginx(unittest.TestCase):
    browser: Browser
    site: Site

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.site = Site(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(cls.site.close)
        cls.browser = stack.enter_context(chromium())

    def open(self, root: str) -> Tab:
        """A tab that reports every request outside `root`."""
        tab = Tab(self.browser, root)
        self.addCleanup(tab.context.close)
        self.addCleanup(lambda: self.assertFalse(tab.faults, "\n" + "\n".join(tab.faults)))
        return tab

    def log_in(self, tab: Tab, url: str) -> None:
        tab.page.goto(url)
        tab.enter({"token": self.site.operator})
        tab.press("Log in")

    def crawl(self, tab: Tab, unlinked: list[str]) -> dict[str, str]:
        """Opens one page for each path that links lead to, and then the other paths. Returns their texts."""
        texts: dict[str, str] = {}
        waiting = [f"{tab.origin}/"]
        while waiting or unlinked:
            is_linked = bool(waiting)
            url = waiting.pop(0) if is_linked else tab.origin + unlinked.pop()
            path = urlsplit(url).path.removeprefix("/andante")
            if path in texts:
                continue
            texts[path] = ""
            response = tab.context.request.get(url)
            self.assertTrue(response.url.startswith(f"{tab.origin}/"), f"{url} leads to {response.url}")
            # Without its query, a page may be an error page.
            self.assertIn(response.status, [200] if is_linked else [200, 400, 404], f"{url}: {response.text()}")
            if response.headers["content-type"].startswith("text/html"):
                tab.expected_statuses = {response.status}
                tab.page.goto(url)
                self.assertEqual(tab.page.evaluate(OUTSIDE), [], url)
                texts[path] = tab.page.content()
                waiting += [link for link in links(tab.page) if "format=json" not in link]
        return texts

    def pause_and_resume(self, tab: Tab) -> None:
        tab.page.goto(f"{tab.origin}/campaign?name=own")
        for button, state in (("Pause", "PAUSED"), ("Resume", "ACTIVE")):
            tab.press(button)
            self.assertEqual(json.loads(self.site.andante("campaign get own --json"))["campaign"]["state"], state)

    def test_1_a_minimal_proxy_in_front_of_a_node_without_tls(self) -> None:
        site = self.site
        with site.node(), site.nginx(MINIMAL):
            site.ca.write_text(site.andante("access ca"))
            for name, owner in (("own", OWNER), ("audited", "rival"), ("hidden-ep", "hidden-label")):
                site.andante(f"campaign create {name} --owner {owner} --track t --end +9d --budget 90.00 --price 0.02")
            tab = self.open(site.url)
            self.log_in(tab, f"{site.url}/campaign?name=own")
            self.assertEqual(tab.page.url, f"{site.url}/campaign?name=own")
            self.assertEqual([(one["path"], one["secure"]) for one in tab.context.cookies()], [("/andante", True)])
            self.pause_and_resume(tab)
            with tab.page.expect_download() as download:
                tab.page.evaluate("(url) => location.assign(url)", f"{site.url}/owner/statement?name={OWNER}")
            self.assertIn(f"statement-{OWNER}-", download.value.suggested_filename)
            foreign = tab.context.request.post(
                f"{site.url}/campaign/pause", headers={"Origin": "https://other.example"}
            )
            self.assertEqual(foreign.status, 403)
            tab.page.goto(f"{site.url}/login?next=/../other")
            self.assertTrue(tab.page.url.startswith(f"{site.url}/"))
            tab.press("Log out")
            self.assertEqual((tab.page.url, tab.context.cookies()), (f"{site.url}/login", []))
            refused = tab.context.request.get(f"{site.url}/campaigns?format=json")
            self.assertEqual((refused.status, refused.headers["www-authenticate"]), (401, 'Bearer realm="Andante"'))

            direct = self.open(site.node_url)
            self.log_in(direct, f"{site.node_url}/campaigns")
            self.pause_and_resume(direct)

    def test_2_the_shipped_configuration_with_a_login_and_with_sign_on(self) -> None:
        site = self.site
        (site.folder / "secret").write_text(SECRET)
        (site.folder / "groups.toml").write_text(GROUPS, encoding="utf-8")
        with site.node(tls="on", sign_on_secret_file="secret", sign_on_groups_file="groups.toml"):
            with site.nginx(shipped(signs_on=False)):
                self.check_login()
            with site.nginx(shipped(signs_on=True)):
                self.check_sign_on()
            site.andante(f"debug bundle --out {site.folder}/bundle.json")
        bundle = (site.folder / "bundle.json").read_text()
        self.assertIn("sign_on_secret_file", bundle)
        self.assertNotIn(SECRET, bundle + site.log.read_text())

    def check_login(self) -> None:
        tab = self.open(self.site.url)
        # Nothing removes these headers here, and they lack the proof.
        claims = {"X-Forwarded-Email": "ann", "X-Forwarded-Groups": "label", "X-Andante-Proxy-Secret": SECRET[1:]}
        tab.context.set_extra_http_headers(claims)
        self.log_in(tab, f"{tab.origin}/")
        routes = [route.split() for route in os.environ["CONSOLE_ROUTES"].split(",")]
        texts = self.crawl(tab, [path for method, path in routes if method == "GET"])
        self.assertIn("hidden-ep", texts["/campaigns"])
        script = tab.context.request.get(f"{tab.origin}/assets/console.js").text()
        self.assertNotRegex(script, r"""["'`]/[a-z]""", "a script must take its addresses from the page")

    def check_sign_on(self) -> None:
        site, tab = self.site, self.open(self.site.url)

        def sign_on(groups: str) -> None:
            session = {"email": "ann@label.example", "groups": groups}
            tab.context.add_cookies([{"name": k, "value": v, "url": f"{site.url}/"} for k, v in session.items()])

        # nginx must replace these claims, also if the session has no group.
        tab.context.set_extra_http_headers({"X-Forwarded-Email": "bob", "X-Forwarded-Groups": "label"})
        start = f"{site.url}/campaigns?order=name&search=a"
        self.assertEqual(tab.context.request.get(start).text(), f"Sign in, and return to {start.split(site.front)[1]}")
        tab.expected_statuses.add(403)
        for groups, expected in (("", "names no group"), ("staff,interns", "Your groups are: interns, staff")):
            sign_on(groups)
            tab.page.goto(start)
            self.assertRegex(tab.text(), f"(?s)signed in as ann@label.example.*{expected}")
        tab.check()

        sign_on("staff,label,auditors")
        texts = self.crawl(tab, [])
        self.assertIn("audited", texts["/campaigns"])
        for path, text in texts.items():
            self.assertNotRegex(text, "hidden-(ep|label)|Log out", path)
        self.assertNotIn("rival", texts["/campaigns/new"])
        tab.page.goto(f"{site.url}/campaign?name=audited")
        self.assertEqual(tab.page.get_by_role("button", name="Pause").count(), 0)
        self.pause_and_resume(tab)
        self.assertIn("Signed in as ann@label.example", tab.page.locator("body > header").inner_text())
        tab.check()
        changes = json.loads(site.andante("campaign changes own --json"))["changes"]
        self.assertEqual((changes[-1]["author"], changes[-1]["token_id"]), ("user:ann@label.example", ""))

        for name, headers, status in (
            ("own", {}, 403),
            ("own", {"Origin": "https://other.example"}, 403),
            ("own", {"Sec-Fetch-Site": "same-site"}, 403),
            ("audited", {"Origin": f"https://{site.front}"}, 404),
            ("own", {"Origin": f"https://{site.front}"}, 200),
        ):
            sent = tab.context.request.post(f"{site.url}/campaign/pause", form={"name": name}, headers=headers)
            self.assertEqual(sent.status, status, f"{name} {headers}")
