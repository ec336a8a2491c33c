"""Drives every page and action of the console in Chromium, with the keyboard.

`tests/system/browser.rs` starts the nodes and names them in the environment. The tests share these nodes and one
browser to save time, so they run in the order of their numbers.
"""

import json
import os
import signal
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from checks import MARKUP, Tab, used_routes
from commands import NODES, PROGRAM, andante
from harness import Demo, chromium, crawl
from playwright.sync_api import Browser

CAMPAIGNS = 200
SETTINGS = {"owner": MARKUP, "track": "nl-01\nnl-02", "budget": "500.00", "price": "0.02"}


def spec(name: str) -> Any:
    return andante("campaign", "get", name)["campaign"]["spec"]


class Console(unittest.TestCase):
    browser: Browser
    demo: Demo
    demo_folder: Path
    folder: Path

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.folder, cls.demo_folder = (Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        # The demo plays its history while the other tests run.
        cls.demo = Demo(PROGRAM, str(cls.demo_folder), "--nodes=1", "--days=1")
        stack.callback(cls.demo.stop)
        cls.browser = stack.enter_context(chromium())

    def open(self, origin: str = f"http://{NODES[0]}", *, scripts: bool = True) -> Tab:
        tab = Tab(self.browser, origin, scripts=scripts)
        self.addCleanup(tab.context.close)
        self.addCleanup(lambda: self.assertFalse(tab.faults, "\n" + "\n".join(tab.faults)))
        return tab

    def check_all_pages(self, tab: Tab) -> dict[str, str]:
        """Returns the text of each page by its path."""
        texts = {}
        for path in crawl(tab.page, f"{tab.origin}/campaigns"):
            tab.check()
            tab.check_links()
            texts[path] = tab.text()
        return texts

    def test_1_an_empty_cluster_behind_a_login(self) -> None:
        tab = self.open(f"https://{os.environ['CONSOLE_EMPTY_NODE']}")
        tab.page.goto("/owners")
        tab.enter({"token": "wrong"})
        tab.press("Log in")
        self.assertIn("This token is wrong", tab.text())
        tab.check()
        tab.enter({"token": os.environ["CONSOLE_EMPTY_TOKEN"]})
        tab.press("Log in")
        self.assertEqual(tab.page.url, f"{tab.origin}/owners")
        self.assertEqual(tab.page.evaluate("document.cookie"), "")

        self.assertIn("There are no campaigns yet", self.check_all_pages(tab)["/campaigns"])
        tab.expected_statuses.add(404)
        tab.page.goto("/campaign?name=none")
        self.assertIn("Not found", tab.text())
        tab.check()

        tab.page.goto("/")
        for key in ("Tab", "Enter"):
            tab.page.keyboard.press(key)
        self.assertEqual(tab.page.evaluate("document.activeElement.tagName"), "MAIN", "the first link skips the menu")
        tab.press("Log out")
        tab.page.goto("/campaigns")
        self.assertIn("/login", tab.page.url)

    def test_2_a_sheet_is_imported_after_its_dry_run(self) -> None:
        quoted = '"' + MARKUP.replace('"', '""') + '"'
        rows = [f"ep-{i:03},{quoted},{quoted},track-{i % 40},+30d,{100 + i}.00,0.02" for i in range(CAMPAIGNS)]
        sheet = self.folder / "plan.csv"
        sheet.write_text("\n".join(["name,display name,owner,tracks,end,budget,price", *rows]))
        tab = self.open()
        tab.page.goto("/campaigns/upload")
        tab.page.set_input_files("[type=file]", sheet)
        tab.press("Check the file")
        self.assertIn("andante campaign import", tab.page.text_content(".command") or "")
        self.assertEqual(andante("campaign", "list")["campaigns"], [])
        tab.check()
        tab.press(f"Import {CAMPAIGNS} campaigns")
        tab.check()
        self.assertEqual(spec("ep-199")["display_name"], MARKUP)

    def test_3_a_campaign_is_created_edited_paused_and_resumed(self) -> None:
        for name, scripts in (("with-scripts", True), ("without-scripts", False)):
            tab = self.open(scripts=scripts)
            check = tab.check if scripts else lambda: None
            tab.page.goto("/campaigns/new")
            tab.page.get_by_text("Advanced settings").press("Enter")
            tab.enter({**SETTINGS, "name": name, "display-name": MARKUP, "budget": MARKUP})
            tab.press("Review")
            self.assertEqual(tab.page.locator("[aria-invalid]").input_value(), MARKUP)
            check()
            tab.enter({"budget": "500.00"})
            tab.press("Review")
            self.assertIn("andante campaign create", tab.page.text_content(".command") or "")
            check()
            tab.press("Create the campaign")
            self.assertEqual(tab.page.locator("h1").inner_text(), MARKUP)

            tab.press("Edit")
            tab.enter({"budget": "600.00"})
            tab.press("Review")
            self.assertRegex(tab.text(), r"500\.00.*\s600\.00")
            check()
            andante("campaign", "update", name, "--budget", "550.00")
            tab.press("Apply the change")
            self.assertEqual(spec(name)["budget_micros"], 550_000_000, "a conflict is refused")
            check()
            tab.press("Review")
            tab.press("Apply the change")
            self.assertEqual(spec(name)["budget_micros"], 600_000_000)

            for button, state in (("Pause", "PAUSED"), ("Resume", "ACTIVE")):
                tab.press(button)
                self.assertEqual(andante("campaign", "get", name)["campaign"]["state"], state)
            tab.page.goto(f"/campaign/end?name={name}")
            tab.press("End the campaign")
            self.assertEqual(andante("campaign", "get", name)["campaign"]["state"], "ENDED")

    def test_4_a_request_is_tried_and_operations_are_previewed(self) -> None:
        tab = self.open()
        andante("campaign", "update", "ep-047", "--market", "DE", "--surface", "mix")
        tab.page.goto("/campaign?name=ep-047")
        tab.page.get_by_text("For engineers").press("Enter")
        tab.press("Try a request with its tracks")
        filled = [tab.page.input_value(f"[name={name}]") for name in ("market", "surface", "candidate")]
        self.assertEqual(filled, ["DE", "mix", "track-7:0.9\nanother-track:1"])
        candidates = "track-7:0.9\n<u/id=injected>:1"
        tab.enter({"listener": MARKUP, "candidate": candidates})
        tab.press("Try it")
        self.assertIn("ep-047", tab.text())
        tab.check()
        tab.press("Get the answer as JSON")
        self.assertIn('"ep-047"', json.dumps(json.loads(tab.page.locator("pre").inner_text())))
        for kind, expected in (
            ("rebalance", "Rebalance"),
            ("drain", "Not possible"),
            ("maintenance", "andante cluster maintain 1"),
        ):
            tab.page.goto("/operations")
            tab.press(f"Preview the {kind}")
            self.assertIn(expected.lower(), tab.text().lower())
            # Three nodes cannot spare one, so the JSON of the drain is an error.
            tab.expected_statuses = {400} if kind == "drain" else set()
            tab.check()
            tab.check_links()

    def test_5_all_pages_with_many_campaigns(self) -> None:
        andante("cluster", "maintain", "2", "--wait")
        andante("cluster", "uncordon", "2")
        tab, plain = self.open(), self.open(scripts=False)
        texts = self.check_all_pages(tab)
        for path in ("/campaigns", "/campaign", "/owners", "/owner"):
            self.assertIn(MARKUP, texts[path])
        read_without_scripts = {path: plain.text() for path in crawl(plain.page, f"{plain.origin}/campaigns")}
        self.assertEqual(read_without_scripts.keys(), texts.keys())
        for path, text in read_without_scripts.items():
            self.assertGreater(len(text), len(texts[path]) / 2, path)

        plain.page.goto("/campaigns?order=name")
        names = plain.page.locator("tbody .name").all_inner_texts()
        while plain.page.locator("[rel=next]").count():
            plain.press("Next page")
            names += plain.page.locator("tbody .name").all_inner_texts()
        self.assertEqual(names[:CAMPAIGNS], [f"ep-{i:03}" for i in range(CAMPAIGNS)])
        plain.enter({"search": "ep-123"})
        plain.press("Show")
        self.assertEqual(plain.page.locator("tbody .name").all_inner_texts(), ["ep-123"])

    def test_5_the_list_is_sorted_exported_paused_and_resumed(self) -> None:
        def paused() -> int:
            return len(andante("campaign", "list", "--state=paused")["campaigns"])

        tab = self.open(scripts=False)
        tab.page.goto("/campaigns?search=ep-")
        for first in ("ep-199", "ep-000"):
            tab.press("Budget")
            self.assertEqual(tab.page.locator("tbody .name").first.inner_text(), first)
        self.assertIn("of 39,900.00", tab.text(), "the totals cover all pages")
        with tab.page.expect_download() as download:
            tab.page.get_by_role("link", name="With semicolons").press("Enter")
        download.value.save_as(sheet := self.folder / download.value.suggested_filename)
        self.assertEqual(andante("campaign", "import", str(sheet))["unchanged"], CAMPAIGNS)

        tab.page.select_option("[name=which]", "all")
        tab.press("Pause…")
        self.assertEqual(paused(), 0)
        tab.press(f"Pause {CAMPAIGNS} campaigns")
        self.assertIn(f"{CAMPAIGNS} campaigns were paused", tab.text())
        self.assertEqual(paused(), CAMPAIGNS)

        tab = self.open()
        tab.page.goto("/campaigns?search=ep-")
        tab.page.locator("tbody [type=checkbox]").first.press("Space")
        tab.press("Resume…")
        tab.check()
        tab.press("Resume 1 campaign")
        self.assertEqual(paused(), CAMPAIGNS - 1)
        andante("campaign", "resume", *(f"ep-{i:03}" for i in range(1, CAMPAIGNS)))

    def test_5_a_track_is_blocked_and_an_ended_campaign_is_deleted(self) -> None:
        andante("campaign", "create", "gone", "--owner=o", "--track=t", "--budget=5", "--price=1", "--end=+1d")
        tab = self.open()
        tab.page.goto("/campaign?name=gone")
        tab.press("Blocked tracks")
        tab.page.select_option("#track", "t")
        tab.enter({"reason": MARKUP})
        tab.press("Block the track")
        self.assertIn(MARKUP, tab.text())
        tab.check()
        self.assertEqual(andante("campaign", "explain", "gone")["blocked_by"], "TRACKS_ALLOWED")
        tab.press("Unblock t")
        andante("campaign", "end", "gone")
        tab.page.goto("/campaigns?search=gone")
        tab.page.locator("tbody [type=checkbox]").press("Space")
        tab.press("Delete…")
        tab.press("Delete 1 campaign")
        self.assertIn("1 campaign was deleted", tab.text())

    def test_6_a_live_page_refreshes_and_keeps_the_focus(self) -> None:
        tab = self.open()
        tab.page.clock.install()
        tab.page.goto("/campaign?name=ep-001")
        tab.page.get_by_role("link", name="Edit").focus()
        andante("campaign", "pause", "ep-001")
        tab.page.clock.fast_forward(5_000)
        tab.page.get_by_role("button", name="Resume").wait_for()
        self.assertEqual(tab.page.evaluate("document.activeElement.textContent"), "Edit")

    def test_7_the_demo_has_history_and_cleans_up(self) -> None:
        tab = self.open(self.demo.wait_for_console())
        tab.page.goto("/overview")
        self.assertNotRegex(tab.text(), r"keep failing|stops at the step")
        steps = tab.page.get_by_role("region", name="From requests to billed plays")
        requests = [int(cell.replace(",", "")) for cell in steps.locator("td:nth-of-type(1)").all_inner_texts()]
        self.assertIn(sum(requests), range(1, 3_300), "about five requests a second, and none of the history")

        label = self.open(self.demo.printed["label"].rstrip("/"))
        label.page.goto("/")
        label.enter({"token": self.demo.printed["label_token"]})
        label.press("Log in")
        self.assertIn("The Tidal Librarians", label.text())
        self.assertNotIn("Polite Avalanche", label.text())
        label.page.close()

        for target, expected in (
            ("/campaign?name=polite-avalanche", "The main cause is its relevance floor"),
            ("/campaigns", "Paused"),
            ("/overview", "all its tracks are blocked"),
            ("/owner/results?name=copper-kettle-records&period=last-week..this-week", "Salt in the Index"),
            ("/catalogue?owner=harbour-archive", "Thimble Volcano"),
            ("/owner?name=copper-kettle-records&period=yesterday..today", "EUR"),
        ):
            tab.page.goto(target)
            self.assertIn(expected, tab.text())
            tab.check()
            tab.check_links()
        with tab.page.expect_download() as download:
            tab.page.get_by_role("link", name="Download as CSV").press("Enter")
        self.assertIn("tidal-librarians", download.value.path().read_text())
        tab.page.close()
        self.assertNotEqual(list(self.demo_folder.iterdir()), [])
        self.assertEqual((self.demo.stop(), list(self.demo_folder.iterdir())), (0, []))

    def test_7_a_catalogue_is_opted_in_after_its_difference(self) -> None:
        def selected() -> Any:
            return andante("opt-in", "show", "--owner", "fjord")["selection"]["this_month"]["tracks"]

        quoted = '"' + MARKUP.replace('"', '""') + '"'
        sheet = self.folder / "catalogue.csv"
        sheet.write_text(f"Track ID;Artist\nfj-1;{quoted}\nfj-2;{quoted}\n;Nobody\nfj-3;\n")
        tab = self.open()
        tab.page.goto("/opt-ins")
        tab.page.set_input_files("[type=file]", sheet)
        tab.enter({"owner": "fjord"})
        andante("cluster", "settings", "--set", "listener_cost_limit=0")
        tab.press("Show the difference")
        self.assertIn("need a limit on listener cost", tab.text())
        tab.check()
        andante("cluster", "settings", "--set", "listener_cost_limit=0.01")
        tab.press("Show the difference")
        for expected in (MARKUP, "the track is missing", "Nothing was changed"):
            self.assertIn(expected, tab.text())
        tab.check()
        andante("opt-in", "add", "--track", "fj-9", "--owner", "fjord")
        tab.press("Change the selection")
        self.assertIn("Here is the new difference", tab.text())
        self.assertEqual(selected(), 1)
        tab.press("Change the selection")
        self.assertIn("The selection was changed", tab.text())
        tab.check()
        self.assertEqual(selected(), 4, "the bad row keeps the upload from removing a track")
        tab.press("Go to the catalogue")
        tab.press("Withdraw the artist")
        tab.check()
        tab.press("Confirm the withdrawal")
        self.assertEqual(selected(), 2)

    def test_7_an_operator_uploads_the_register_and_a_seller_runs_a_labels_account(self) -> None:
        tab = self.open(f"https://{os.environ['CONSOLE_EMPTY_NODE']}")
        tab.page.goto("/overview")
        tab.enter({"token": os.environ["CONSOLE_EMPTY_TOKEN"]})
        tab.press("Log in")
        tab.press("Owners")
        tab.press("Upload the register")
        register = self.folder / "register.csv"
        register.write_text("Track ID;Label\nlt-1;lowtide\n;lowtide\n")
        tab.page.set_input_files("[type=file]", register)
        tab.press("Check the file")
        self.assertIn("Line 3", tab.text())
        tab.check()
        tab.press("Import 1 track")

        tab.page.goto("/owners")
        tab.press("Log out")
        tab.enter({"token": os.environ["CONSOLE_EMPTY_SELLER"]})
        tab.press("Log in")
        tab.press("Owners")
        tab.press("Add a label")
        tab.enter({"name": MARKUP, "credit-limit": "10.00"})
        tab.press("Review the label")
        tab.check()
        tab.press("Add the label")
        self.assertRegex(tab.text(), r"andante_\w+")
        tab.check()
        tab.press("Go to the account")
        for amount, button in (("50.00", "Record the payment"), ("5.00", "Correct the payment")):
            tab.enter({"amount": amount, "reference": "invoice-1"})
            tab.press("Review the payment")
            tab.press(button)
        tab.page.get_by_label("Credit", exact=True).press("ArrowRight")
        tab.enter({"adjustment-amount": "2.00", "adjustment-id": "note-1", "adjustment-reason": MARKUP})
        tab.press("Review the adjustment")
        tab.press("Book the adjustment")
        self.assertRegex(tab.text(), r"Free credit\s+13\.00\sEUR")
        tab.press("Take back")
        tab.press("Review the adjustment")
        tab.press("Book the adjustment")
        self.assertRegex(tab.text(), r"Free credit\s+15\.00\sEUR")
        tab.enter({"reason": "overdue"})
        for first, second in (("Suspend…", "Suspend the owner"), ("Reinstate…", "Reinstate the owner")):
            tab.press(first)
            tab.press(second)
            self.assertEqual("has suspended" in tab.text(), first == "Suspend…")
        for button in ("Revoke", "Revoke the token", "Create a token", "Create the token", "Go to the account"):
            tab.press(button)
        tab.check()

        tab.press("Terms and credit")
        tab.press("Change the terms")
        tab.enter({"min-price": "0.05", "max-price": "0.01"})
        tab.press("Review the terms")
        self.assertIn("Highest price: must be", tab.text())
        tab.page.locator("[name=max-price-none]").press("Space")
        tab.press("Review the terms")
        self.assertRegex(tab.text(), r"Lowest price\s+0\.01\sEUR\s+0\.05\sEUR")
        tab.press("Save the terms")
        tab.press("Owners")
        self.assertRegex(tab.text(), r"5\.00\sEUR\s+15\.00\sEUR")
        tab.check()
        tab.check_links()

    def test_8_all_pages_with_a_node_down(self) -> None:
        andante("score", "--listener=l", "--market=SE", "--candidate=a:1,track-7:0.9", "--slate-length=1")
        os.kill(int(os.environ["CONSOLE_LAST_PID"]), signal.SIGKILL)
        # These campaigns lie on all shards, so the command waits until each shard has a leader again.
        andante("campaign", "pause", *(f"ep-{i}" for i in range(180, CAMPAIGNS)))
        tab = self.open()
        tab.page.goto("/cluster")
        tab.page.locator(".verdict:not(.ok)").wait_for()
        texts = self.check_all_pages(tab)
        self.assertRegex(texts["/cluster"], r"(?i)node \d.* (not answer|down|unreachable)")
        self.assertIn("ep-", texts["/campaigns"])
        # The nodes get their numbers in the order in which they have joined.
        down = "node 2" if "node 2 does not answer" in texts["/overview"] else "node 3"
        for path in ("/overview", "/cluster"):
            self.assertRegex(texts[path], f"These figures are partial.* {down}")
        self.assertNotIn("is waiting", texts["/shard"])
        tab.page.goto("/operations/preview?kind=drain&node=1")
        self.assertIn(f"start {down} first", tab.text())

    def test_9_the_browser_has_used_every_route(self) -> None:
        self.assertEqual(set(os.environ["CONSOLE_ROUTES"].split(",")) - used_routes, set())
