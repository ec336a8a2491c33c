"""Asks for scores and reports outcomes until standard input ends; then prints the counts as JSON.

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
from andante.v1.score_pb2 import Candidate, ScoreRequest

LISTENERS = 4
PAUSE_S = 0.05
# Only a bug takes longer, even if the machine is busy.
DEADLINE_S = 30


def listen(client, listener, ended):
    counts = Counter()
    candidates = [Candidate(track_id="nl-01", relevance=0.9)]
    request = ScoreRequest(surface="radio", market="SE", slots=1, candidates=candidates)
    try:
        while not ended.wait(PAUSE_S):
            # A returning listener would soon reach the frequency cap.
            request.listener_id = f"{listener}-{counts['scores']}"
            reply = client.score(request, DEADLINE_S)
            events = [
                OutcomeEvent(token=p.token, kind=OUTCOME_KIND_STREAM, stream_ms=187_000) for p in reply.placements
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
