"""What a ranker remembers about one listener. Nothing here calls a node or reads a clock."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from datetime import datetime

from andante.candidates import is_track_id
from andante.ranking import Slate
from andante.units import time_to_ms

# A history keeps the latest promotions and the latest skips, up to this many of each. A request takes no more skips.
ENTRIES_MAX = 500


@dataclass
class ListenerHistory:
    """One listener's recent promoted tracks and skips. Store it with the listener, and pass it to `promote`.

    It keeps the latest 500 of each. All times must have a time zone.

    Attributes:
        promoted_ms: The time of each promoted track or hold-out, in UTC milliseconds.
        skipped_ms: The time of the latest skip of each track, in UTC milliseconds.
    """

    promoted_ms: list[int] = field(default_factory=list)
    skipped_ms: dict[str, int] = field(default_factory=dict)

    @property
    def promoted_recently(self) -> int:
        """The number of promoted tracks and hold-outs that have not been forgotten."""
        return len(self.promoted_ms)

    @property
    def skipped_track_ids(self) -> list[str]:
        """The skipped tracks that have not been forgotten."""
        return sorted(self.skipped_ms)

    def record(self, slate: Slate, now: datetime) -> None:
        """Counts the promoted tracks of a slate. Hold-outs count too, so that both groups reach the cap alike."""
        added = [time_to_ms("now", now)] * (len(slate.placements) + len(slate.held_out))
        self.promoted_ms = sorted(self.promoted_ms + added)[-ENTRIES_MAX:]

    def record_skip(self, track_id: str, now: datetime) -> None:
        """Notes that the listener skipped a track, whether or not it was promoted. An invalid id is ignored."""
        now_ms = time_to_ms("now", now)
        if is_track_id(track_id):
            self.skipped_ms[track_id] = max(now_ms, self.skipped_ms.get(track_id, 0))
        while len(self.skipped_ms) > ENTRIES_MAX:
            del self.skipped_ms[min(self.skipped_ms, key=lambda track: (self.skipped_ms[track], track))]

    def forget(self, promotions_before: datetime, skips_before: datetime) -> None:
        """Forgets the promotions and the skips that happened before these times."""
        promotions_ms = time_to_ms("promotions_before", promotions_before)
        skips_ms = time_to_ms("skips_before", skips_before)
        self.promoted_ms = [time_ms for time_ms in self.promoted_ms if time_ms >= promotions_ms]
        self.skipped_ms = {track: time_ms for track, time_ms in self.skipped_ms.items() if time_ms >= skips_ms}

    def to_json(self) -> str:
        """Returns a JSON object with the two attributes."""
        return json.dumps(asdict(self), separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str | bytes) -> ListenerHistory:
        """Reads the result of `to_json`.

        Raises:
            ValueError: The text is not a stored history.
        """
        match json.loads(text):
            case {"promoted_ms": list(promoted), "skipped_ms": dict(skipped)} if all(
                isinstance(time_ms, int) for time_ms in [*promoted, *skipped.values()]
            ):
                return cls(promoted, skipped)
        raise ValueError("a listener's history must have the list promoted_ms and the object skipped_ms, with integers")
