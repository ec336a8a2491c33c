"""How offers change a slate, and which of them are claimed."""

import math
import random
import re
import unittest
from datetime import timedelta
from pathlib import Path

from mocks import DEADLINE_S, LOST, Asyncio, Blocking, results

import andante
from andante import Ranking, apply_offers, is_held_out
from andante.v1.outcome_pb2 import OUTCOME_KIND_NOT_USED, OutcomeEvent
from andante.v1.score_pb2 import ClaimRequest, ClaimResponse, ClaimResult, Offer, ScoreResponse

RELEVANCES = {"a": 1.0, "b": 0.9, "c": 0.8, "d": 0.7, "e": 0.1}
OPTIONS = {"listener_id": "anna", "surface": "radio", "market": "SE"}
OPTIONS |= {"score_deadline_s": DEADLINE_S, "claim_deadline_s": DEADLINE_S}
REFUSED = ClaimResult(status="CLAIM_STATUS_NO_BUDGET")
# The Rust and Java tests read the same file. A listener is held out by every share above their point.
POINTS = Path(__file__).resolve().parents[2] / "src/client/tests/hold_outs.tsv"
FIVE = "a:1 b:0.9 c:0.8 d:0.7 e:0.6"
# Each case has the slate's length, the candidates and the offers, of which `!` marks a protecting one and `~` an
# opt-in. Then come the claimed, refused and held-out tracks, the slate, the displaced tracks and the listener cost.
CASES = [
    # No offers.
    (2, FIVE, "", "", "", "", "ab", "", "0.0000"),
    # An offer moves a track in.
    (2, FIVE, "c:0.5", "c", "", "", "ac", "b", "0.0526"),
    # A track in the slate is not claimed and does not move up.
    (2, FIVE, "b:1", "", "", "", "ab", "", "0.0000"),
    # A boost that is too small.
    (2, FIVE, "e:0.4", "", "", "", "ab", "", "0.0000"),
    # More offers than places.
    (1, FIVE, "c:0.5 d:1", "d", "", "", "d", "a", "0.3000"),
    # A refused claim.
    (2, FIVE, "c:0.5 d:1", "dc", "d", "", "ac", "b", "0.0526"),
    # All claims are refused.
    (2, FIVE, "c:0.5 d:1", "dc", "cd", "", "ab", "", "0.0000"),
    # Hold-outs lift nothing.
    (2, FIVE, "c:0.5 d:1", "dc", "", "dc", "ab", "", "0.0000"),
    # A refused hold-out.
    (2, FIVE, "c:0.5 d:1", "dc", "d", "c", "ab", "", "0.0000"),
    # Ties keep the order of the candidates.
    (2, "b:0.5 a:0.5 c:0.5", "", "", "", "", "ba", "", "0.0000"),
    # A boosted tie loses to an earlier candidate.
    (1, "a:1 b:0.5", "b:1", "", "", "", "a", "", "0.0000"),
    # A boosted tie wins against a later candidate.
    (1, "b:0.5 a:1", "b:1", "b", "", "", "b", "a", "0.5000"),
    # An equal track is displaced at no cost.
    (2, "a:0.5 b:0.5 c:0.5", "c:0.1", "c", "", "", "ac", "b", "0.0000"),
    # Both zeros are equal.
    (2, "a:-0.0 b:0 c:-0.0", "", "", "", "", "ab", "", "0.0000"),
    # NaN comes last.
    (4, "n:NaN i:-Infinity m:-0.1 o:NaN a:0.5", "", "", "", "", "amin", "", "0.0000"),
    # NaN is not promoted.
    (1, "n:NaN a:0.5", "n:1", "", "", "", "a", "", "0.0000"),
    # An infinite relevance is left out of the sum.
    (2, "i:Infinity a:1000000 b:600000", "b:1", "b", "", "", "ib", "a", "0.4000"),
    # A slate longer than the list.
    (9, FIVE, "e:1 c!0", "", "", "", "abcde", "", "0.0000"),
    # An empty slate.
    (0, FIVE, "e:1 a!0", "", "", "", "", "", "0.0000"),
    # A protected track stays.
    (3, FIVE, "c!0.126 d:1", "d", "", "", "adc", "b", "0.0741"),
    # A protected track stays without a score.
    (3, FIVE, "c!0 d:1", "d", "", "", "adc", "b", "0.0741"),
    # A protected track does not move up.
    (3, FIVE, "c!1 d:1", "d", "", "", "adc", "b", "0.0741"),
    # Protected tracks keep their order.
    (3, FIVE, "b!0.112 c!0.26 d:1", "d", "", "", "dbc", "a", "0.1111"),
    # Two offers pass a protected track.
    (3, FIVE, "c!0.26 d:1 e:1", "de", "", "", "dec", "ab", "0.2222"),
    # Protection holds after a refusal.
    (3, FIVE, "c!0.26 d:1 e:1", "de", "d", "", "aec", "b", "0.1111"),
    # Protection changes nothing after all refusals.
    (3, FIVE, "c!0.26 d:1 e:1", "de", "de", "", "abc", "", "0.0000"),
    # Protection changes nothing for hold-outs.
    (3, FIVE, "c!0.26 d:1 e:1", "de", "", "de", "abc", "", "0.0000"),
    # An offer must beat the track that it displaces.
    (3, FIVE, "c!0 d:0.2", "", "", "", "abc", "", "0.0000"),
    # Protection leaves room for the best offer.
    (3, FIVE, "a!0 c!0.2 d:0.5 e:1", "e", "", "", "aec", "b", "0.1111"),
    # All tracks are protected.
    (2, FIVE, "a!0 b!0 d:1", "", "", "", "ab", "", "0.0000"),
    # Protection does not move a track in.
    (2, FIVE, "c!1 d:1", "d", "", "", "ad", "b", "0.1053"),
    # A protected tie stays.
    (2, "a:0.5 b:0.5 c:0.4", "b!0.001 c:1", "c", "", "", "cb", "a", "0.1000"),
    # An opt-in moves a track in.
    (2, FIVE, "~c:0.5", "c", "", "", "ac", "b", "0.0526"),
    # An opt-in spares an opted-in track.
    (3, FIVE, "~c!0.126 ~d:1", "d", "", "", "adc", "b", "0.0741"),
    # An opt-in spares all opted-in tracks.
    (2, FIVE, "~a!0 ~b!0 ~d:1", "", "", "", "ab", "", "0.0000"),
    # A paid offer displaces an opted-in track.
    (3, FIVE, "~c!0.126 d:1", "d", "", "", "abd", "c", "0.0370"),
    # A paid offer and an opt-in both enter.
    (3, FIVE, "~b!0.112 d:0.5 ~e:1", "ed", "", "", "ebd", "ac", "0.1852"),
    # A paid offer goes before a higher opt-in.
    (1, FIVE, "c:0.5 ~d:1", "c", "", "", "c", "a", "0.2000"),
    # An opt-in does not push a weak paid offer out.
    (2, FIVE, "c:0.2 ~d:1", "dc", "", "", "dc", "ab", "0.2105"),
    # An opt-in stays after a refused paid claim.
    (3, FIVE, "~b!0.112 d:0.5 ~e:1", "ed", "d", "", "abe", "c", "0.0741"),
    # A paid offer stays after a refused opt-in.
    (3, FIVE, "~b!0.112 d:0.5 ~e:1", "ed", "e", "", "abd", "c", "0.0370"),
    # Opt-ins of hold-outs lift nothing.
    (3, FIVE, "~b!0.112 d:0.5 ~e:1", "ed", "", "ed", "abc", "", "0.0000"),
]


def offers(**scores):
    return [Offer(track_id=track, score=score, quote=track.encode()) for track, score in scores.items()]


def protecting(**scores):
    return [Offer(track_id=track, score=score, protects=True) for track, score in scores.items()]


def placed(track, hold_out=False):
    placement = {"track_id": track, "token": track.encode(), "hold_out": hold_out}
    return ClaimResult(status="CLAIM_STATUS_PLACED", placement=placement)


def tracks(chosen):
    return [offer.track_id for offer in chosen]


def best(length):
    return lambda ranked: list(ranked)[:length]


def one_of_each_artist(artists, length):
    def choose(ranked):
        best = {}
        for track in ranked:
            best.setdefault(artists[track], track)
        return list(best.values())[:length]

    return choose


def moved(organic, slate):
    return [track for track in organic if track in slate and slate.index(track) != organic.index(track)]


def pairs(ranked):
    """A rule under which `c` and `d` enter the slate only together."""
    return ["c", "d"] if set(list(ranked)[:2]) == {"c", "d"} else ["a", "b"]


class Rankings(unittest.TestCase):
    def test_a_score_multiplies_the_relevance(self):
        ranked = apply_offers({"nan": math.nan, "x": 1, "y": 2, "z": 2, "negative": -1}, offers(x=1.5))
        self.assertEqual(list(ranked), ["x", "y", "z", "negative", "nan"])
        self.assertEqual(ranked["x"], 2.5)

    def test_only_offers_that_move_a_track_into_the_slate_are_claimed(self):
        # `b` is in the slate anyway, `c` moves in, and the lift of `e` is too small.
        ranking = Ranking(RELEVANCES, offers(b=1, c=0.5, e=1), best(2))
        self.assertEqual(tracks(ranking.to_claim()), ["c"])
        self.assertEqual(ranking.slate().tracks, ["a", "b"], "nothing has been claimed yet")
        ranking.record(ranking.to_claim(), [placed("c")])
        self.assertEqual((ranking.slate().tracks, list(ranking.slate().placements)), (["a", "c"], ["c"]))
        self.assertEqual(ranking.to_claim(), [])

    def test_a_refused_claim_loses_its_lift_and_makes_room_for_the_next_offer(self):
        ranking = Ranking(RELEVANCES, offers(c=1, d=0.5), best(1))
        ranking.record(ranking.to_claim(), [REFUSED])
        self.assertEqual(ranking.slate(), andante.Slate(["a"], refused={"c": REFUSED}))
        ranking.record(ranking.to_claim(), [placed("d")])
        self.assertEqual(ranking.slate().tracks, ["d"])

    def test_a_hold_out_takes_its_place_among_the_claims_but_lifts_nothing(self):
        ranking = Ranking(RELEVANCES, offers(c=1, d=0.5), best(1))
        result = placed("c", hold_out=True)
        ranking.record(ranking.to_claim(), [result])
        self.assertEqual(ranking.slate(), andante.Slate(["a"], held_out={"c": result.placement}))
        self.assertEqual(ranking.to_claim(), [])

    def test_with_a_diversity_rule_the_slate_has_exactly_the_lifts_that_are_paid_for(self):
        chance, claimed = random.Random(1), 0
        for _ in range(300):
            relevances = {f"t{number}": chance.random() for number in range(20)}
            choose = one_of_each_artist({track: chance.randrange(8) for track in relevances}, 5)
            made = offers(**{track: chance.random() for track in chance.sample(list(relevances), 8)})
            ranking = Ranking(relevances, made, choose)
            wanted = ranking.to_claim()
            self.assertFalse(set(tracks(wanted)) & set(choose(apply_offers(relevances, []))))
            paid = [offer for offer in wanted if chance.random() < 0.7]
            ranking.record(wanted, [placed(offer.track_id) if offer in paid else REFUSED for offer in wanted])
            slate = ranking.slate()
            self.assertCountEqual(slate.tracks, choose(apply_offers(relevances, paid)))
            self.assertEqual(moved(choose(apply_offers(relevances, [])), slate.tracks), [])
            self.assertEqual((list(slate.placements), slate.unused), (tracks(paid), []))
            claimed += len(paid)
        self.assertGreater(claimed, 100)

    def test_offers_protections_and_opt_ins_give_the_expected_slate(self):
        for length, candidates, made, *lists, cost in CASES:
            claimed, refused, held_out, expected, displaced = map(list, lists)
            relevances = {track: float(text) for track, text in re.findall(r"(\w+):(\S+)", candidates)}
            given = [
                Offer(track_id=track, score=float(score), protects=mark == "!", opt_in=kind == "~")
                for kind, track, mark, score in re.findall(r"(~?)(\w+)([:!])(\S+)", made)
            ]
            with self.subTest(length=length, candidates=candidates, offers=made, refused=refused, held_out=held_out):
                ranking = Ranking(relevances, given, best(length))
                wanted = ranking.to_claim()
                self.assertEqual(tracks(wanted), claimed)
                ranking.record(wanted, [REFUSED if t in refused else placed(t, t in held_out) for t in claimed])
                slate = ranking.slate()
                self.assertEqual((slate.tracks, slate.displaced, slate.offers), (expected, displaced, given))
                self.assertEqual((list(slate.held_out), f"{slate.listener_cost:.4f}"), (held_out, cost))
                self.assertEqual(set(slate.placements), set(claimed) - {*refused, *held_out})

    def test_an_offer_is_not_claimed_if_it_would_replace_a_protected_track_of_its_artist(self):
        choose = one_of_each_artist({"a": 1, "b": 2, "c": 2, "d": 3, "e": 4}, 2)
        ranking = Ranking(RELEVANCES, protecting(b=0) + offers(c=1, d=1), choose)
        self.assertEqual(tracks(ranking.to_claim()), ["d"])
        ranking.record(ranking.to_claim(), [placed("d")])
        self.assertEqual((ranking.slate().tracks, ranking.slate().displaced), (["d", "b"], ["a"]))

    def test_an_offer_is_not_claimed_if_it_would_replace_an_unprotected_track_of_its_artist(self):
        for artist in [1, 2]:
            choose = one_of_each_artist({"a": 1, "b": 2, "c": artist, "d": 3, "e": 4}, 2)
            self.assertEqual(tracks(Ranking(RELEVANCES, offers(c=1, d=0.4), choose).to_claim()), ["d"])

    def test_an_opt_in_never_costs_a_paid_offer_its_place_under_a_rule(self):
        choose = one_of_each_artist({"a": 1, "b": 2, "c": 3, "d": 3, "e": 4}, 2)
        opt_in = Offer(track_id="d", score=1, opt_in=True)
        self.assertEqual(tracks(Ranking(RELEVANCES, [*offers(c=0.5), opt_in], choose).to_claim()), ["c"])
        opted_in = Offer(track_id="b", protects=True, opt_in=True)
        self.assertEqual(tracks(Ranking(RELEVANCES, [opted_in, *offers(e=9)], choose).to_claim()), ["e"])

    def test_a_rule_that_cannot_make_room_loses_only_the_offers_that_displace_a_protected_track(self):
        def never_b_after_d(ranked):
            return [track for track in ranked if track != "b" or ranked["d"] == RELEVANCES["d"]][:3]

        ranking = Ranking(RELEVANCES, protecting(b=0) + offers(d=1, e=20), never_b_after_d)
        self.assertEqual(tracks(ranking.to_claim()), ["e"])

    def test_with_a_diversity_rule_protected_tracks_stay_whichever_claims_succeed(self):
        chance, passed_over = random.Random(3), 0
        for _ in range(500):
            relevances, runs = {f"t{number}": chance.random() for number in range(20)}, []
            rule = one_of_each_artist({track: chance.randrange(8) for track in relevances}, 5)
            organic = rule(apply_offers(relevances, []))
            kept = {track: chance.random() for track in organic if chance.random() < 0.5}
            paid = offers(**{t: chance.random() for t in chance.sample(list(relevances), 10) if t not in organic})
            ranking = Ranking(
                relevances, protecting(**kept) + paid, lambda r, runs=runs, rule=rule: runs.append(r) or rule(r)
            )
            wanted = ranking.to_claim()
            self.assertLessEqual(len(runs), 5 + 2 * len(paid))
            self.assertTrue(all(list(r.values()) == sorted(r.values(), reverse=True) for r in runs))
            paid = [offer for offer in wanted if chance.random() < 0.7]
            ranking.record(wanted, [placed(offer.track_id) if offer in paid else REFUSED for offer in wanted])
            slate, ranked = ranking.slate(), apply_offers(relevances, paid)
            self.assertLessEqual(set(kept), set(slate.tracks))
            self.assertCountEqual(slate.tracks, rule({track: ranked[track] for track in slate.tracks}))
            self.assertEqual(moved(organic, slate.tracks), [])
            self.assertEqual((list(slate.placements), slate.unused), (tracks(paid), []))
            passed_over += set(slate.tracks) != set(rule(ranked))
        self.assertGreater(passed_over, 30)

    def test_the_length_of_a_play_may_be_a_timedelta(self):
        self.assertEqual(andante.last_report(b"token", timedelta(seconds=29.9999)).stream_ms, 29_999)

    def test_a_listener_has_the_same_point_in_every_language(self):
        lines = POINTS.read_text(encoding="utf-8").splitlines()[1:]
        self.assertEqual(len(lines), 9)
        for listener, salt, point in (line.split("\t") for line in lines):
            shares = [float(point), math.nextafter(float(point), 1)]
            self.assertEqual([is_held_out(listener, share, salt) for share in shares], [False, True], listener)

    def test_both_groups_claim_and_keep_the_same_offers_in_every_round(self):
        def run(relevances, made, choose, refused, hold_out):
            ranking, rounds = Ranking(relevances, made, choose), []
            while wanted := ranking.to_claim():
                rounds.append(tracks(wanted))
                ranking.record(wanted, [REFUSED if t in refused else placed(t, hold_out) for t in tracks(wanted)])
            return rounds, ranking.slate()

        chance, second_rounds = random.Random(2), 0
        for _ in range(200):
            relevances = {f"t{number}": chance.random() for number in range(20)}
            choose = one_of_each_artist({track: chance.randrange(8) for track in relevances}, 5)
            made = offers(**{track: chance.random() for track in chance.sample(list(relevances), 12)})
            refused = chance.sample(list(relevances), 6)
            rounds, promoted = run(relevances, made, choose, refused, hold_out=False)
            control_rounds, control = run(relevances, made, choose, refused, hold_out=True)
            self.assertEqual((control_rounds, list(control.held_out)), (rounds, list(promoted.placements)))
            self.assertEqual((control.tracks, control.placements), (choose(apply_offers(relevances, [])), {}))
            second_rounds += len(rounds) > 1
        self.assertGreater(second_rounds, 10)

    def test_wrong_arguments_are_named(self):
        for call, problem in [
            (lambda: apply_offers(RELEVANCES, offers(x=1)), "the track 'x'"),
            (lambda: Ranking(RELEVANCES, [], 2), "choose must be a function.* call build_slate"),
            (lambda: Ranking(RELEVANCES, [], best(1)).record(offers(a=1), []), "1 offers but 0 results"),
            (lambda: andante.last_report(b"token", -1), "stream_ms must be at least 0"),
            (lambda: andante.not_used(Offer()), "a placement or its token"),
            (lambda: is_held_out("anna", 10), "at least 0 and below 1, .* but is 10"),
            (lambda: is_held_out("anna", math.nan), "at least 0 and below 1"),
        ]:
            with self.subTest(problem=problem), self.assertRaisesRegex((TypeError, ValueError), problem):
                call()


class Promote(Blocking):
    def test_the_moved_tracks_are_claimed_and_the_refused_ones_lose_their_lift(self):
        claims = ClaimResponse(results=[REFUSED, placed("d")])
        client, requests = self.serve(ScoreResponse(offers=offers(a=1, c=1, d=1, e=1)), claims)
        slate = client.promote(RELEVANCES, best(2), **OPTIONS)
        self.assertEqual(requests[1].quotes, [b"c", b"d"])
        self.assertFalse(requests[1].measures_lift)
        self.assertEqual(slate, andante.Slate(["a", "d"], {"d": placed("d").placement}, refused={"c": REFUSED}))
        self.assertEqual(len(requests), 2)

    def test_a_rule_reports_with_its_next_request_what_it_has_used(self):
        reply = ScoreResponse(offers=offers(c=1, d=1), listener_cost=0.2)
        client, requests = self.serve(reply, ClaimResponse(results=[placed("d")]), ScoreResponse(), ScoreResponse())
        for _ in range(3):
            client.promote(RELEVANCES, one_of_each_artist({"a": 1, "b": 2, "c": 1, "d": 3, "e": 4}, 2), **OPTIONS)
        usage = requests[2].earlier_usage
        self.assertEqual((usage.offers, usage.offered_cost, usage.used), (2, 0.2, 1))
        self.assertAlmostEqual(usage.used_cost, 0.2 / 1.9)
        self.assertFalse(requests[0].HasField("earlier_usage") or requests[3].HasField("earlier_usage"))

    def test_one_huge_relevance_does_not_hide_the_cost_that_a_rule_reports(self):
        reply = ScoreResponse(offers=offers(c=1), listener_cost=0.05)
        client, requests = self.serve(reply, ClaimResponse(results=[placed("c")]), ScoreResponse())
        for _ in range(2):
            client.promote(RELEVANCES | {"huge": 1e6}, best(3), **OPTIONS)
        self.assertEqual(requests[2].earlier_usage.used_cost, 0.05)

    def test_no_call_is_made_without_need(self):
        client, requests = self.serve(ScoreResponse(offers=offers(a=1)))
        self.assertEqual(client.promote({}, best(2), **OPTIONS).tracks, [])
        self.assertEqual(client.promote(RELEVANCES, best(2), **OPTIONS).tracks, ["a", "b"])
        self.assertEqual(len(requests), 1)

    def test_after_a_lost_claim_the_slate_has_no_promotion(self):
        client, requests = self.serve(ScoreResponse(offers=offers(c=1)), LOST)
        slate = client.promote(RELEVANCES, best(2), **OPTIONS)
        self.assertEqual((slate.tracks, slate.placements, len(requests)), (["a", "b"], {}, 2))
        self.assertIsInstance(slate.error, andante.UnknownFateError)

    def test_a_placement_that_drops_out_of_the_slate_is_released(self):
        claims = ClaimResponse(results=[REFUSED, placed("d")])
        client, requests = self.serve(ScoreResponse(offers=offers(c=1, d=1)), claims, results("RELEASED"))
        slate = client.promote(RELEVANCES, pairs, **OPTIONS)
        self.assertEqual((slate.tracks, slate.placements), (["a", "b"], {}))
        self.assertEqual(list(requests[2].events), [OutcomeEvent(token=b"d", kind=OUTCOME_KIND_NOT_USED)])

    def test_a_hold_out_that_would_drop_out_of_the_slate_is_released_too(self):
        claims = ClaimResponse(results=[REFUSED, placed("d", hold_out=True)])
        client, requests = self.serve(ScoreResponse(offers=offers(c=1, d=1)), claims, results("RELEASED"))
        self.assertEqual(client.promote(RELEVANCES, pairs, hold_out=True, **OPTIONS).held_out, {})
        self.assertEqual(list(requests[2].events), [OutcomeEvent(token=b"d", kind=OUTCOME_KIND_NOT_USED)])

    def test_both_groups_make_the_same_claim_and_only_one_gets_the_lift(self):
        # Anna's point is 0.59 without a salt, and 0.72 with the salt "spring".
        for salt, held_out, expected in [("spring", False, ["a", "c"]), ("", True, ["a", "b"])]:
            result = placed("c", held_out)
            client, requests = self.serve(ScoreResponse(offers=offers(c=1)), ClaimResponse(results=[result]))
            slate = client.promote(RELEVANCES, best(2), hold_out_share=0.6, hold_out_salt=salt, **OPTIONS)
            claim = ClaimRequest(quotes=[b"c"], slate_size=2, hold_out=held_out, measures_lift=True, hold_out_share=0.6)
            self.assertEqual((requests[1], slate.tracks), (claim, expected))
            self.assertEqual(slate.held_out if held_out else slate.placements, {"c": result.placement})
        with self.assertRaisesRegex(ValueError, "either hold_out_share or hold_out"):
            client.promote(RELEVANCES, best(2), hold_out_share=0.6, hold_out=True, **OPTIONS)


class AsyncPromote(Asyncio, Promote):
    pass
