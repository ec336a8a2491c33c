"""Asks for slates and reports outcomes until standard input ends; then prints the counts as JSON.

Any call that fails ends it at once.
"""

import json
import os
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from andante import Client
from andante.v1.outcome_pb2 import OUTCOME_KIND_STREAM, OutcomeEvent, OutcomeStatus

LISTENERS = 4
PAUSE_S = 0.05
# Only a bug takes longer, even if the machine is busy.
DEADLINE_S = 30
RELEVANCES = dict.fromkeys("abcde", 1.0) | {"nl-01": 0.999}


def listen(client, listener, ended):
    counts = Counter()
    try:
        while not ended.wait(PAUSE_S):
            # A returning listener would soon reach the frequency cap.
            who = {"listener_id": f"{listener}-{counts['scores']}", "surface": "radio", "market": "SE"}
            slate = client.build_slate(RELEVANCES, 5, deadline_s=DEADLINE_S, **who)
            if slate.error:
                raise slate.error
            events = [
                OutcomeEvent(token=placement.token, kind=OUTCOME_KIND_STREAM, stream_ms=187_000)
                for placement in slate.placements.values()
            ]
            counts["scores"] += 1
            counts.update(OutcomeStatus.Name(result.status) for result in client.report(events, DEADLINE_S))
    finally:
        ended.set()
    return counts


def main():
    ended = threading.Event()

    def await_end():
        sys.stdin.read()
        ended.set()

    threading.Thread(target=await_end, daemon=True).start()
    addresses, ca_pem = os.environ["ANDANTE_ADDR"].split(","), Path(os.environ["ANDANTE_CA"]).read_bytes()
    with (
        Client(addresses, ca_pem=ca_pem, token=os.environ["ANDANTE_TOKEN"]) as client,
        ThreadPoolExecutor(LISTENERS) as pool,
    ):
        counts = pool.map(lambda i: listen(client, f"listener-{i}", ended), range(LISTENERS))
        print(json.dumps(sum(counts, Counter())))


if __name__ == "__main__":
    main()
