"""What a ranker remembers about one listener. Nothing here calls a node or reads a clock."""

from __future__ import annotations

import hashlib
import json
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from datetime import datetime
from operator import countOf
from typing import Any

from andante.candidates import are_track_ids, is_track_id
from andante.outcomes import token_of
from andante.slate import Slate
from andante.units import time_to_ms
from andante.v1.score_pb2 import Placement, PromotionHistory

# A request takes no more skips.
SKIPS_MAX = 500
# This many promotions make a request about 150 kB larger at most.
PROMOTIONS_MAX = 2_000
CAMPAIGN_BYTES_MAX = 63
# The longest window of a frequency cap.
WINDOW_MS = 7 * 86_400_000
# The times that a node accepts, from 1973 on. A time in seconds or microseconds is outside this range.
PLAUSIBLE_MS = range(10**11, 10**14)


class History:
    """One listener's latest 2,000 promotions of the last seven days, and their latest 500 skips.

    Store it with the listener, and pass it as `history`. Any node can then apply the frequency caps. All times must
    have a time zone.
    """

    def __init__(self) -> None:
        # These three lists have one entry for each promotion, oldest first. A request takes the first two as they are.
        self._campaigns: list[str] = []
        self._times_ms: list[int] = []
        self._token_hashes: list[int] = []
        # The times of the promotions that were stored without a campaign, oldest first. No frequency cap counts them.
        self._promoted_ms: list[int] = []
        # Earlier promotions count only for the frequency caps of their campaigns.
        self._recent_from_ms = 0
        self._skipped_ms: dict[str, int] = {}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, History) and vars(self) == vars(other)

    def __repr__(self) -> str:
        return f"History.from_json({self.to_json()!r})"

    @property
    def promoted_recently(self) -> int:
        """The number of promoted tracks and hold-outs that count toward the cluster's `listener_cap`."""
        with_campaign = len(self._times_ms) - bisect_left(self._times_ms, self._recent_from_ms)
        without_campaign = len(self._promoted_ms) - bisect_left(self._promoted_ms, self._recent_from_ms)
        return with_campaign + without_campaign

    @property
    def skipped_track_ids(self) -> list[str]:
        """The skipped tracks that have not been forgotten."""
        return sorted(self._skipped_ms)

    def to_message(self) -> PromotionHistory:
        """Returns the promotions, for a request that you build yourself."""
        return PromotionHistory(campaigns=self._campaigns, times_ms=self._times_ms, keeps_measured=True)

    def record(self, slate: Slate, now: datetime) -> None:
        """Adds the promoted tracks of a slate, and drops promotions that are older than seven days.

        Hold-outs count too, so that both groups reach the caps alike.

        Raises:
            ValueError: The time is implausible, or a placement has no valid campaign. Nothing was changed.
        """
        now_ms = time_to_ms("now", now)
        placements = [*slate.placements.values(), *slate.held_out.values()]
        campaigns = [placement.campaign for placement in placements]
        _check_times("now", [now_ms])
        _check_campaigns(campaigns)
        place = bisect_right(self._times_ms, now_ms)
        self._campaigns[place:place] = campaigns
        self._times_ms[place:place] = [now_ms] * len(placements)
        self._token_hashes[place:place] = map(_token_hash, placements)
        expired = bisect_left(self._times_ms, now_ms - WINDOW_MS)
        self._remove(0, max(expired, len(self._times_ms) - PROMOTIONS_MAX))
        del self._promoted_ms[: bisect_left(self._promoted_ms, now_ms - WINDOW_MS)]

    def record_not_used(self, placement: Placement | bytes) -> None:
        """Removes a placement, or that of a token, when you report it with `not_used`. A repeat changes nothing.

        A placement that counts for lift stays, as a hold-out does, so that both groups reach the caps alike.
        """
        if _is_measured(token_of(placement)):
            return
        token_hash = _token_hash(placement)
        while token_hash in self._token_hashes:
            place = self._token_hashes.index(token_hash)
            self._remove(place, place + 1)

    def record_skip(self, track_id: str, now: datetime) -> None:
        """Notes that the listener skipped a track, whether or not it was promoted. An invalid id is ignored."""
        now_ms = time_to_ms("now", now)
        _check_times("now", [now_ms])
        skipped_ms = self._skipped_ms
        if is_track_id(track_id):
            skipped_ms[track_id] = max(now_ms, skipped_ms.get(track_id, 0))
        while len(skipped_ms) > SKIPS_MAX:
            del skipped_ms[min(skipped_ms, key=lambda track: (skipped_ms[track], track))]

    def forget(self, promotions_before: datetime, skips_before: datetime) -> None:
        """Forgets earlier skips, and leaves earlier promotions out of `promoted_recently`.

        Those promotions still count for the frequency caps of their campaigns.
        """
        skips_ms = time_to_ms("skips_before", skips_before)
        self._recent_from_ms = time_to_ms("promotions_before", promotions_before)
        self._skipped_ms = {track: time_ms for track, time_ms in self._skipped_ms.items() if time_ms >= skips_ms}

    def to_json(self) -> str:
        """Returns the text to store. The Rust client has the same format."""
        stored = {
            "campaigns": self._campaigns,
            "times_ms": self._times_ms,
            "token_hashes": self._token_hashes,
            "recent_from_ms": self._recent_from_ms,
            "skipped_ms": self._skipped_ms,
        }
        if self._promoted_ms:
            stored["promoted_ms"] = self._promoted_ms
        return json.dumps(stored, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str | bytes) -> History:
        """Reads the result of `to_json`, or a text that the class `ListenerHistory` of version 0.8.0 has stored.

        The promotions of such a text have no campaigns, so they count only toward `promoted_recently`.

        Raises:
            ValueError: The text is damaged.
        """
        history = cls()
        stored = json.loads(text)
        match stored:
            case {
                "campaigns": list(campaigns),
                "times_ms": list(times_ms),
                "token_hashes": list(token_hashes),
                "recent_from_ms": int(recent_from_ms),
                "skipped_ms": dict(skipped_ms),
            }:
                history._campaigns = campaigns
                history._times_ms = times_ms
                history._token_hashes = token_hashes
                history._recent_from_ms = recent_from_ms
                history._skipped_ms = skipped_ms
            case {"promoted_ms": _, "skipped_ms": dict(skipped_ms), **others} if not others:
                history._skipped_ms = skipped_ms
            case _:
                raise ValueError(
                    "a history must have the lists campaigns, times_ms and token_hashes, the integer recent_from_ms "
                    "and the object skipped_ms"
                )
        promoted_ms = stored.get("promoted_ms", [])
        if not isinstance(promoted_ms, list):
            raise ValueError("a history's promoted_ms must be a list")
        _check_times("promoted_ms", promoted_ms)
        history._promoted_ms = sorted(promoted_ms)
        history._check()
        return history

    def _check(self) -> None:
        """Checks a loaded history with built-in functions, because a ranker loads one for each slate."""
        if not len(self._campaigns) == len(self._times_ms) == len(self._token_hashes):
            raise ValueError("a history's campaigns, times_ms and token_hashes must have the same length")
        _check_campaigns(self._campaigns)
        _check_times("times_ms", self._times_ms)
        if not are_track_ids(self._skipped_ms):
            raise ValueError("the keys of a history's skipped_ms must be the ids of tracks")
        _check_times("skipped_ms", list(self._skipped_ms.values()))
        if not _are_integers(self._token_hashes):
            raise ValueError("a history's token_hashes must be integers")
        if self._times_ms != sorted(self._times_ms):
            raise ValueError("a history's times_ms must be in ascending order")

    def _remove(self, start: int, end: int) -> None:
        del self._campaigns[start:end]
        del self._times_ms[start:end]
        del self._token_hashes[start:end]


def request_parts(history: History) -> tuple[Iterable[str], dict[str, Any]]:
    """Returns the skipped tracks in any order, and the fields of a `PromotionHistory`. Neither is a copy.

    Protobuf builds a nested message directly from its fields. It would encode and parse a finished message again.
    """
    fields = {"campaigns": history._campaigns, "times_ms": history._times_ms, "keeps_measured": True}
    return history._skipped_ms, fields


def _is_measured(token: bytes) -> bool:
    """Whether a token counts for lift. `src/campaign/token.rs` has the layout."""
    return len(token) == 64 and token[47] & 4 != 0


def _token_hash(placement: Placement | bytes) -> int:
    """Four bytes tell one listener's placements apart, and cannot bill as a stored token could."""
    return int.from_bytes(hashlib.sha256(token_of(placement)).digest()[:4], "big")


def _are_integers(values: list[Any]) -> bool:
    return countOf(map(type, values), int) == len(values)


def _check_times(name: str, times_ms: list[Any]) -> None:
    if not times_ms or (_are_integers(times_ms) and min(times_ms) in PLAUSIBLE_MS and max(times_ms) in PLAUSIBLE_MS):
        return
    wrong = next(time_ms for time_ms in times_ms if type(time_ms) is not int or time_ms not in PLAUSIBLE_MS)
    raise ValueError(f"{name} of a history: {wrong!r} is not a plausible time in UTC milliseconds")


def _check_campaigns(campaigns: list[Any]) -> None:
    """A history names the same campaigns again and again, so each name is checked once if that is possible."""
    are_texts = countOf(map(type, campaigns), str) == len(campaigns)
    for name in set(campaigns) if are_texts else campaigns:
        if not isinstance(name, str) or not name.isascii() or not 0 < len(name) <= CAMPAIGN_BYTES_MAX:
            raise ValueError(f"campaigns of a history: {name!r} is not the name of a campaign")
