"""A label with only a browser and its token books a campaign that will deliver, copies and ends it, and opts in.

`tests/system/browser.rs` starts a node that needs tokens, and gives the commands the operator's token.
"""

import csv
import re
import tempfile
import time
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from checks import MARKUP, Tab
from commands import NODES, andante
from harness import PATIENCE_S, chromium
from playwright.sync_api import Browser, expect

REGISTER = [
    ("track_id", "title", "artist", "isrc", "owner", "ineligible_reason"),
    ("fj-1", "Vinterljus", "Mörk Älv", "SEFJ12600001", "fjord", ""),
    ("fj-2", "Under isen", "Mörk Älv", "SEFJ12600002", "fjord", ""),
    ("fj-3", "Älvdans", "Mörk Älv", "", "fjord", "a sample is not cleared"),
    ("fj-4", MARKUP, MARKUP, "", "fjord", ""),
    ("ot-1", "Mörk natt", "Älvan", "", "other", ""),
]
# A forecast needs a few dozen requests.
REQUESTS = 30


def spec(name: str) -> Any:
    return andante("campaign", "get", name)["campaign"]["spec"]


class Label(unittest.TestCase):
    browser: Browser
    folder: Path
    token: str
    seller: str

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with (cls.folder / "register.csv").open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows(REGISTER)
        andante("track", "import", file.name)
        andante("cluster", "settings", "--set=listener_cost_limit=0.2")
        andante("owner", "set-terms", "fjord", "--set=min-price=0.02", "--set=max-opt-in-tracks=10")
        andante("owner", "set-terms", "fjord", "--set=credit-limit=none")
        andante("campaign", "create", "rival", "--owner=other", "--track=ot-1", "--budget=5", "--price=1", "--end=+2d")
        cls.token = andante("access", "token", "create", "label", "--role=campaign", "--owner=fjord")["token"]
        cls.seller = andante("access", "token", "create", "sales", "--role=seller")["token"]
        candidates = "--candidate=a:1,b:0.9,c:0.8,fj-1:0.78,fj-2:0.75,ot-1:0.7"
        for listener in range(REQUESTS):
            andante("score", f"--listener=l{listener}", "--market=SE", candidates, "--slate-length=3")
        cls.browser = stack.enter_context(chromium())
        expect.set_options(timeout=PATIENCE_S * 1000)

    def log_in(self, target: str, *, scripts: bool = True, token: str = "") -> Tab:
        tab = Tab(self.browser, f"https://{NODES[0]}", scripts=scripts)
        self.addCleanup(tab.context.close)
        self.addCleanup(lambda: self.assertFalse(tab.faults, "\n" + "\n".join(tab.faults)))
        tab.page.goto(target)
        tab.enter({"token": token or self.token})
        tab.press("Log in")
        return tab

    def check(self, tab: Tab, *expected: str) -> None:
        text = tab.text()
        for words in expected:
            self.assertIn(words, text)
        self.assertNotRegex(text, r"andante [a-z]|[a-z]_[a-z]|Älvan", "a command, a field or another label's track")
        tab.check()

    def test_the_forecast_follows_the_form_and_its_budget_is_booked(self) -> None:
        tab = self.log_in("/campaigns/new")
        page, forecast = tab.page, tab.page.locator("#forecast")
        tab.enter({"display-name": "Vinter", "budget": "900000000", "find": "mork alv"})
        for title in ("Vinterljus", "Under isen"):
            page.get_by_role("button", name=f"Add {title}").press("Enter")
        page.select_option("#market", label="Sweden")
        page.get_by_role("button", name="Add the country").press("Enter")
        expect(page.locator("#chosen-markets")).to_have_text("Sweden")
        expect(forecast).to_contain_text("of this budget is expected")
        self.check(tab, "Chosen: 2 tracks", "Not eligible: a sample is not cleared", "Largest budget")

        page.fill("#surface", "raido")
        expect(forecast).to_contain_text("raido")
        page.fill("#surface", "")
        page.get_by_role("button", name="Use a safe budget").press("Enter")
        expect(page.locator("#budget")).not_to_have_value("900000000")
        budget = page.input_value("#budget")
        tab.press("Review")
        self.check(tab, "Expected plays", "Vinterljus by Mörk Älv", "Sweden", "At once")
        tab.press("Create the campaign")
        booked = spec("vinter")
        self.assertEqual(
            (booked["track_ids"], booked["markets"], booked["price_micros"], booked["budget_micros"]),
            (["fj-1", "fj-2"], ["SE"], 20_000, round(float(budget) * 1e6)),
        )

        tab.press("Edit")
        tab.enter({"daily-cap": "5"})
        tab.press("Review")
        tab.press("Apply the change")
        self.assertEqual(spec("vinter"), {**booked, "daily_cap_micros": 5_000_000}, "untouched times stay")

        page.goto("/campaign/copy?name=vinter")
        tab.press("Review")
        tab.press("Create the campaign")
        self.assertEqual(spec("vinter-2")["start_ms"], booked["end_ms"])
        for name in ("vinter", "vinter-2"):
            page.goto(f"/campaign/end?name={name}")
            self.assertIn("except for late plays", tab.text())
            tab.press("End the campaign")
            self.assertEqual(andante("campaign", "get", name)["campaign"]["state"], "ENDED")

    def test_the_results_and_the_statement_are_found_from_the_first_page(self) -> None:
        # This budget needs every opportunity. With a smaller one, pacing may refuse the requests below for minutes.
        budget = "--budget=500000"
        andante("campaign", "create", "hit", "--owner=fjord", "--track=fj-4", budget, "--price=1", "--end=+1h")
        self.addCleanup(andante, "campaign", "end", "hit")
        deadline = time.monotonic() + PATIENCE_S
        score = ["score", "--listener=l", "--market=SE", "--candidate=a:1,fj-4:0.999", "--slate-length=1"]
        while not (placement := andante(*score)["tracks"][0]["placement"]):
            self.assertLess(time.monotonic(), deadline)
        andante("outcome", "--kind=stream", "--length=187s", "--last", f"{placement['token']}")
        tab = self.log_in("/")
        tab.press("Last week")
        self.check(tab, "Best tracks", "Amount due")
        # A week may end while the test runs.
        tab.page.goto("/overview?period=last-week..this-week")
        self.check(tab, MARKUP)
        with tab.page.expect_download() as download:
            tab.page.get_by_role("link", name="Download as CSV").press("Enter")
        self.assertIn("fjord,hit,", download.value.path().read_text())
        for link, expected in (
            ("All tracks", MARKUP),
            ("Terms", "At least 0.02"),
            ("Campaigns", "hit"),
            ("hit", "Sweden"),
        ):
            tab.activate(tab.page.get_by_role("link", name=link, exact=True).first)
            self.check(tab, expected)

    def test_without_scripts_buttons_do_the_same_and_mistakes_are_named(self) -> None:
        tab = self.log_in("/campaigns/new", scripts=False)
        tab.enter({"display-name": "Plain", "find": "vinterljus"})
        tab.press("Search")
        tab.press("Add Vinterljus")
        self.assertIn("Largest budget", tab.text())
        tab.press("Use a safe budget")
        tab.page.get_by_text("Paste ids").press("Enter")
        tab.enter({"track": "SE-FJ1-26-00002\nfj-l"})
        tab.page.fill("#surface", "raido")
        tab.press("Review")
        self.assertRegex(tab.text(), r"(?s)Warning:[^\n]*fj-l.*Warning:[^\n]*raido.*Under isen by Mörk Älv")

    def test_a_sheet_has_a_forecast(self) -> None:
        sheet = self.folder / "plan.csv"
        sheet.write_text("name,tracks,end,budget\nlarge,fj-1,+3d,900000000\nnew,fj-4,+3d,5\nwrong,fj-2,+900d,5\n")
        tab = self.log_in("/campaigns/upload")
        tab.page.set_input_files("[type=file]", sheet)
        tab.press("Check the file")
        self.check(tab, "Expected to fall short", "The largest budget", "Too little traffic to tell", "Would fail")

    def test_the_badge_the_verdict_and_the_list_follow_the_projection(self) -> None:
        def book(name: str, *settings: str) -> None:
            andante("campaign", "create", name, "--owner=fjord", "--track=fj-1", "--price=1", "--end=+20d", *settings)
            self.addCleanup(andante, "campaign", "end", name)

        book("capped", "--budget=250", "--daily-cap=10")
        book("abroad", "--budget=250", "--market=JP")
        tab = self.log_in("/")
        for name, cause in (("capped", "daily cap"), ("abroad", "in other markets. Add markets")):
            tab.page.goto(f"/campaign?name={name}")
            verdict = tab.page.locator("#verdict").inner_text()
            self.assertEqual(tab.page.locator(".heading .badge").inner_text(), "Needs attention")
            self.assertIn(cause, verdict)
            self.assertNotIn("as fast as it needs to", tab.text())
            projected = re.search(r"the campaign delivers (\d+\s%)", tab.text())
            self.assertRegex(verdict, projected[1].replace(" ", r"\s") if projected else r"deliver 0\s%")
            tab.page.goto("/campaigns?state=attention")
            expect(tab.page.get_by_role("link", name=name, exact=True)).to_be_visible()

    def test_an_opt_in_of_a_booked_track_is_reviewed_with_a_warning(self) -> None:
        andante("campaign", "create", "paid", "--owner=fjord", "--track=fj-4", "--budget=5", "--price=1", "--end=+2d")
        self.addCleanup(andante, "campaign", "end", "paid")
        tab = self.log_in("/catalogue")
        tab.press(f"Opt in the artist: {MARKUP}")
        self.check(tab, "campaigns also promote 1 of these tracks", "never pays for plays that the opt-in gives")

    def test_a_track_is_blocked_only_if_the_block_stops_it(self) -> None:
        tab = self.log_in("/owner/blocks")
        self.assertEqual(tab.page.locator("#track").count(), 0, "a track is chosen, and never typed")
        for unknown in ("Vinterljus", "fj-l", "SEFJ12600009", "ot-1"):
            with self.assertRaisesRegex(AssertionError, "nothing was blocked"):
                andante("track", "block", unknown, "--reason=withdrawn", "--force", token=self.token)
        tab.page.goto("/owner/blocks?find=vinterljus")
        tab.page.select_option("#track", "fj-1")
        tab.enter({"reason": "withdrawn"})
        tab.press("Block the track")
        self.addCleanup(andante, "track", "unblock", "fj-1", "--owner=fjord")
        blocks = andante("track", "blocked", "--with-owners")["tracks"]
        self.assertEqual([block["track_id"] for block in blocks], ["fj-1"])

    def test_a_pause_by_the_service_is_not_offered_for_resuming_and_a_taken_name_not_suggested(self) -> None:
        andante("campaign", "create", "held", "--owner=fjord", "--track=fj-2", "--budget=5", "--price=1", "--end=+2d")
        self.addCleanup(andante, "campaign", "end", "held")
        andante("campaign", "pause", "held")
        tab = self.log_in("/campaigns?search=held")
        tab.page.locator("tbody [type=checkbox]").press("Space")
        tab.press("Resume…")
        self.check(tab, "There is nothing to resume", "The music service has paused it")
        tab.page.goto("/campaigns/new?title=Held")
        self.assertEqual(tab.page.input_value("[name=display-name]"), "Held (2)")

    def test_a_charge_is_not_spend(self) -> None:
        andante("adjust", "fee", "--owner=fjord", "--charge=930.00", "--reason=mastering")
        for token in (self.token, self.seller):
            tab = self.log_in("/overview?period=last-week..this-week", token=token)
            self.assertRegex(tab.text(), r"93\d\.00")
            charts = tab.page.locator("section", has=tab.page.get_by_role("heading", name="Spent by day"))
            self.assertNotRegex(" ".join(charts.all_text_contents()), r"93\d\.00")

    def test_the_first_page_refreshes_and_says_how_old_it_is(self) -> None:
        tab = self.log_in("/")
        tab.page.clock.install()
        tab.page.reload()
        tab.page.locator("#age").evaluate("(age) => (age.textContent = 'old')")
        tab.page.clock.fast_forward(60_000)
        expect(tab.page.locator("#age")).to_contain_text("As of")

    def test_new_default_terms_name_the_campaigns_of_owners_without_a_token(self) -> None:
        tab = self.log_in("/terms", token=self.seller)
        tab.enter({"min-price": "2.00"})
        tab.press("Review the terms")
        self.assertIn("do not suit 1 campaign of theirs, such as rival", tab.text())
        self.assertNotIn("All campaigns fit", tab.text())

    def test_one_bank_reference_for_two_labels_gets_a_warning(self) -> None:
        andante("owner", "pay", "other", "5.00", "--reference=bank-1")
        andante("owner", "pay", "other", "5.00", "--reference=bank-2")
        andante("owner", "pay", "other", "0", "--reference=bank-2", "--correct")
        tab = self.log_in("/", token=self.seller)
        for reference, is_used in (("bank-1", True), ("bank-2", False), ("bank-3", False)):
            tab.page.goto("/owner/account?name=fjord")
            tab.enter({"amount": "5.00", "reference": reference})
            tab.press("Review the payment")
            self.assertEqual("other already has a payment with this reference" in tab.text(), is_used, tab.text())

    def test_a_seller_reads_the_terms_that_an_owner_keeps_and_gets_no_link_to_a_refusal(self) -> None:
        andante("owner", "set-terms", "kept", "--set=credit-limit=70")
        tab = self.log_in("/owners/new", token=self.seller)
        tab.enter({"name": "kept"})
        tab.press("Review the label")
        self.assertRegex(tab.text(), r"Its own terms are: credit limit 70\.00")
        tab.page.goto("/terms?name=kept")
        tab.press("Remove these terms")
        tab.press("Remove the terms")
        self.assertEqual(float(tab.page.input_value("[name=credit-limit]")), 70)
        self.assertNotIn("Default: 70", tab.text())
        tab.page.goto("/cluster")
        tab.check_links()

    def test_an_artist_is_opted_in_and_a_track_withdrawn(self) -> None:
        def selected() -> list[int]:
            selection = andante("opt-in", "show", "--owner=fjord")["selection"]
            return [selection[month]["tracks"] for month in ("this_month", "next_month")]

        tab = self.log_in("/catalogue")
        tab.page.goto("/catalogue?suggestions=more")
        self.check(tab, MARKUP, "With a campaign, in 2", "Not eligible: 1 track")
        suggested = tab.page.locator("td[data-title^=With]").first.inner_text().removeprefix("+")
        tab.press("Book a campaign")
        expected = tab.page.locator("#forecast dd").first.inner_text()
        # Both figures follow the traffic, which has stopped, so they fall slowly.
        self.assertAlmostEqual(int(expected.replace(",", "")) / int(suggested.replace(",", "")), 1, delta=0.15)
        tab.page.goto("/catalogue")
        tab.press("Opt in the artist: Mörk Älv")
        self.check(tab, "This opts in 2 tracks at once.", "Plays gained in 30 days")
        self.assertEqual(selected(), [0, 0])
        tab.press("Confirm the opt-in")
        tab.enter({"search": "mork alv"})
        tab.press("Search")
        self.check(tab, "Not eligible: a sample is not cleared")
        tab.press("Withdraw: Under isen")
        tab.press("From 1 ")
        tab.press("Confirm the withdrawal")
        self.assertEqual(selected(), [2, 1])
