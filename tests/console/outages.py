"""Checks the pages while a move is stuck, and after the cluster has lost its majority.

`tests/system/failover/stuck_moves.rs` starts four nodes with one shard, suspends one of them, and begins to move the
shard to that node. The tests share this cluster, so they run in the order of their numbers.
"""

import os
import signal
import time
import unittest
from contextlib import ExitStack

from checks import Tab
from commands import NODES, andante
from harness import PATIENCE_S, chromium
from playwright.sync_api import Browser

OPERATION = os.environ["CONSOLE_OPERATION"]
OPERATION_PAGE = f"/operation?id={OPERATION}"
NO_DIRECTORY = "The directory, which keeps the operations, did not answer."

COUNT_FETCHES = """() => {
  const original = window.fetch;
  window.fetches = 0;
  window.fetch = (...values) => (window.fetches++, original(...values));
}"""


class Outages(unittest.TestCase):
    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.browser = stack.enter_context(chromium())
        settings = ["--owner=northlight", "--track=a", "--end=+30d", "--budget=500.00", "--price=0.02"]
        andante("campaign", "create", "spring", *settings)

    def open(self, target: str) -> Tab:
        """Starts to load a page without waiting for it, so that slow pages can load side by side."""
        tab = Tab(self.browser, f"http://{NODES[0]}")
        self.addCleanup(tab.context.close)
        self.addCleanup(lambda: self.assertFalse(tab.faults, "\n" + "\n".join(tab.faults)))
        tab.expected_statuses.add(503)
        tab.page.evaluate("(url) => { setTimeout(() => location.assign(url)) }", tab.origin + target)
        return tab

    def until_shown(self, tab: Tab, *texts: str) -> None:
        """Reloads a page until it has all these texts. The nodes need a moment to notice a change."""
        tab.page.wait_for_url(lambda url: url.startswith(tab.origin))
        deadline = time.monotonic() + PATIENCE_S
        while lacking := [text for text in texts if text not in tab.text()]:
            self.assertLess(time.monotonic(), deadline, f"{tab.page.url} lacks {lacking}:\n{tab.text()}")
            tab.page.reload()

    def test_1_a_running_and_a_paused_operation(self) -> None:
        blame = f"node {os.environ['CONSOLE_TARGET']} does not answer"
        listed, one = self.open("/operations"), self.open(OPERATION_PAGE)
        self.until_shown(listed, f"Operation {OPERATION}: Move shard 0", "running", blame)
        self.until_shown(one, "running", "0 of 1", blame, f"andante cluster ops pause {OPERATION}")
        for tab in (listed, one):
            tab.check()
            self.assertEqual(tab.page.get_by_role("progressbar").count(), 1)

        andante("cluster", "ops", "pause", OPERATION)
        self.until_shown(listed, "Time left: unknown while paused")
        self.until_shown(one, "Paused by", f"andante cluster ops resume {OPERATION}")
        one.check()

    def test_2_a_page_stops_refreshing_when_its_operation_has_ended(self) -> None:
        tab = self.open(OPERATION_PAGE)
        self.until_shown(tab, "Time left")
        # Only the timers of a page that is loaded afterwards follow this clock.
        tab.page.clock.install()
        tab.page.reload()
        self.until_shown(tab, "Time left")
        switch = tab.page.get_by_label("Refresh automatically")
        self.assertTrue(switch.is_visible())
        andante("cluster", "ops", "cancel", OPERATION)
        tab.page.clock.fast_forward(5_000)
        tab.page.get_by_text("Took", exact=True).wait_for()
        self.assertFalse(switch.is_visible())
        tab.page.evaluate(COUNT_FETCHES)
        tab.page.clock.fast_forward(60_000)
        self.assertEqual(tab.page.evaluate("window.fetches"), 0)

    def test_3_without_a_majority_each_page_names_what_is_missing(self) -> None:
        for pid in os.environ["CONSOLE_OTHER_PIDS"].split(","):
            os.kill(int(pid), signal.SIGKILL)
        # A page that had waited for the deadline of its call would give another reason than these.
        expected = {
            "/cluster": ["Unavailable", "1 of 4", "andante cluster recover", "feed could not be read"],
            "/overview": ["Shard 0 did not answer, so its campaigns are missing"],
            "/campaigns": ["Shard 0 did not answer, so its campaigns are missing"],
            "/campaign?name=spring": ["no leader is known.", "Try again"],
            "/owners": ["The spend by owner could not be read. Shard 0 did not answer."],
            "/owner?name=northlight": ["the statement, the tracks", "Shard 0 did not answer."],
            "/owner/statements?name=northlight": ["The statement could not be read. Shard 0 did not answer."],
            "/operations": ["The operations could not be read."],
            OPERATION_PAGE: [NO_DIRECTORY, "Try again"],
            "/operations/preview?kind=rebalance": ["The plan could not be read.", "The cluster is not healthy."],
        }
        tabs = {target: self.open(target) for target in expected}
        for target, tab in tabs.items():
            self.until_shown(tab, *expected[target])
            self.assertEqual(tab.page.get_by_role("link", name="Cluster", exact=True).count(), 1, target)
            self.assertNotRegex(tab.text(), r"No campaign needs attention|0\.00", "nothing unknown is shown as zero")
            if target in ("/cluster", "/campaign?name=spring", "/owner?name=northlight"):
                tab.check()
            if target == "/cluster":
                is_cut = "(list) => list.scrollHeight > list.clientHeight"
                self.assertFalse(tab.page.locator(".remarks").first.evaluate(is_cut), "all problems are visible")
            tab.page.close()
