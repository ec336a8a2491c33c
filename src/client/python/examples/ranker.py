"""A small radio ranker with a diversity rule, and two campaigns that promote its tracks.

Start a node with `andante node`, then run `python ranker.py`. For another cluster, set ANDANTE_ADDR, ANDANTE_CA and
ANDANTE_TOKEN. The access token needs the roles score, outcome and campaign. If the owners northlight and lowtide have
credit limits, each needs a free credit of 5,000.
"""

import argparse
import logging
import os
import random
import uuid
from collections import Counter, defaultdict
from concurrent.futures import Future
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path

from andante import Client, History, OutcomeBatcher, Slate, from_micros, last_report, not_used, status_name
from andante.v1.outcome_pb2 import OutcomeResult
from andante.v1.score_pb2 import Placement

SLATE_LENGTH = 10
VISITS = 2
ARTIST_OF = {f"artist-{artist}-track-{track}": artist for artist in range(25) for track in range(4)}
PROMOTED_ARTISTS = {"northlight": range(3), "lowtide": range(3, 6)}


def predict(listener: str) -> dict[str, float]:
    """Stands in for your model. It returns how well each candidate suits the listener."""
    taste = random.Random(listener)
    return {track: taste.betavariate(2, 4) for track in ARTIST_OF}


def best_of_each_artist(relevances: dict[str, float]) -> dict[str, float]:
    """Keeps one track of each artist, best first. Any of them can then enter the slate without repeating an artist."""
    best: dict[int, str] = {}
    for track in sorted(relevances, key=relevances.__getitem__, reverse=True):
        best.setdefault(ARTIST_OF[track], track)
    return {track: relevances[track] for track in best.values()}


def play(
    mood: random.Random, slate: Slate, history: History, outcomes: OutcomeBatcher
) -> list[tuple[Placement, Future[OutcomeResult]]]:
    """Stands in for your player. It notes the skips, sends one event for each placement and returns the receipts."""
    reached = slate.tracks[: mood.randint(5, SLATE_LENGTH)]
    skipped = [track for track in reached if mood.random() < 0.3]
    for track in skipped:
        history.record_skip(track, datetime.now(timezone.utc))
    receipts = []
    for track, placement in slate.placements.items():
        if track not in reached:
            event = not_used(placement)
            history.record_not_used(placement)
        elif track in skipped:
            event = last_report(placement, timedelta(seconds=4), skipped=True)
        else:
            event = last_report(placement, timedelta(seconds=187))
        receipts.append((placement, outcomes.send(event)))
    return receipts


def create_campaign(client: Client, owner: str) -> str:
    """Does what a campaign manager would do, and returns the campaign's name."""
    campaign = client.create_campaign(
        f"example-{owner}-{uuid.uuid4().hex[:6]}",
        owner=owner,
        track_ids=[track for track, artist in ARTIST_OF.items() if artist in PROMOTED_ARTISTS[owner]],
        budget=Decimal("5000"),
        price=Decimal("0.02"),
        end=timedelta(hours=2),
    )
    return campaign.name


def serve(client: Client, listeners: int, deadline_s: float) -> Counter[str]:
    """Plays one slate in each visit of each listener. Returns the micros that were billed to each campaign."""
    receipts, mood = [], random.Random(1)
    # Stands in for your store of listeners.
    histories: defaultdict[str, History] = defaultdict(History)
    with OutcomeBatcher(client) as outcomes:
        for listener in [f"listener-{number}" for number in range(listeners)] * VISITS:
            history, now = histories[listener], datetime.now(timezone.utc)
            history.forget(promotions_before=now - timedelta(days=1), skips_before=now - timedelta(days=30))
            relevances = best_of_each_artist(predict(listener))
            # The radio opens with the listener's favourite, and plays the other tracks in an order of its own.
            seed, *others = list(relevances)[:SLATE_LENGTH]
            mood.shuffle(others)
            slate = client.build_own_slate(
                relevances,
                [seed, *others],
                pinned=[seed],
                history=history,
                listener_id=listener,
                surface="radio",
                market="SE",
                deadline_s=deadline_s,
            )
            if slate.error:
                logging.warning("%s gets a slate without promotion: %s", listener, slate.error)
            history.record(slate, now)
            receipts += play(mood, slate, history, outcomes)

    billed: Counter[str] = Counter()
    for placement, receipt in receipts:
        result = receipt.result()
        # If the reply to an event that billed was lost, its retry is a duplicate.
        billed_before = result.retried and status_name(result) == "DUPLICATE"
        billed[placement.campaign] += placement.price_micros if billed_before else result.billed_micros
    return billed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--listeners", type=int, default=50, help="the number of listeners (default: 50)")
    parser.add_argument("--deadline-s", type=float, default=1.0, help="the deadline for a slate (default: 1)")
    args = parser.parse_args()

    ca_file = os.environ.get("ANDANTE_CA")
    with Client(
        os.environ.get("ANDANTE_ADDR", "127.0.0.1:7400"),
        ca_pem=Path(ca_file).read_bytes() if ca_file else None,
        token=os.environ.get("ANDANTE_TOKEN"),
    ) as client:
        names = [create_campaign(client, owner) for owner in PROMOTED_ARTISTS]
        billed = serve(client, args.listeners, args.deadline_s)
        for name in names:
            ledger = client.end_campaign(name).ledger
            print(f"{name}: the ranker billed {from_micros(billed[name])}, and the ledger has {ledger.settled}")


if __name__ == "__main__":
    main()
