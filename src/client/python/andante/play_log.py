"""Turns the rows of a play log into reports. The options and the rules are those of `andante ingest`."""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import math
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from typing import Any
from urllib.parse import unquote

from andante.v1 import outcome_pb2
from andante.v1.outcome_pb2 import OutcomeEvent

# The options that name a field, with their defaults.
FIELDS = {
    "token_field": "token",
    "kind_field": "kind",
    "length_field": "stream_ms",
    "last_field": "last",
    "new_listener_field": "new_listener",
    "id_field": "placement_id",
}
OPTIONS = (*FIELDS, "length_unit", "kinds", "as", "reason")
API_KINDS = ("impression", "stream", "skip", "save", "not-used")
KINDS = (*API_KINDS, "last-stream", "last-skip", "reversal", "ignore")
# Other names of the token's field in a log that has only reversals.
TOKEN_ALIASES = ("tokens", "delivery_token", "placement_token")
# What programs write in place of a missing value.
NOTHING = {"", "null", "none", "nan", "na", "n/a", "\\n", "-"}
FLAGS = dict.fromkeys(["true", "t", "yes", "y", "1", "1.0"], True) | dict.fromkeys(
    ["false", "f", "no", "n", "0", "0.0"], False
)
# Every token has a length between these. The lower limit keeps ordinary words from being reversed.
TOKEN_BYTES_MIN, TOKEN_BYTES_MAX = 32, 512
REASON_BYTES_MAX = 200
SHOWN_CHARS = 140
OTHER_WORDS_MAX = 100
LENGTH_MAX_MS = 2**64 - 1

HEX_TOKEN = re.compile(r"(?:0x|\\x)?([0-9a-fA-F]{100,})")
LIKE_AN_ID = re.compile(r"[pP][0-9a-fA-F]{9,}")
ID_CHARS = (37, 67, 83)
# In a spreadsheet, this is either a number with decimals or one with thousands.
DOUBTFUL = re.compile(r"([1-9]\d{0,2})[.,](\d{3})")
ABSENT = object()


class BadRowError(ValueError):
    """A row cannot be reported. `has_token` says whether it got as far as its token."""

    def __init__(self, reason: str, has_token: bool = True) -> None:
        super().__init__(reason)
        self.has_token = has_token


class Skipped(Enum):
    """Why a row needs no report."""

    NO_FIELD = "The row does not have the token's field."
    NO_TOKEN = "The token's field is empty."
    IGNORED = "The mapping ignores the row's kind."


@dataclass(frozen=True)
class Reversal:
    """A play to reverse, named by its token or by its placement id."""

    play: bytes | str


class _Object(list[tuple[str, Any]]):
    """The members of a JSON object, including those with the same name."""


class LogMapping:
    """Says which fields of a log hold the parts of a report, and what the log's words for kinds mean.

    Attributes:
        other_words: The first hundred words that have had the meaning of `*`, with their rows.
        digest: Differs between mappings that differ.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        """Checks the options, which have the keys of a mapping file.

        Raises:
            ValueError: An option is unknown, invalid or missing.
        """
        options = {key: value for key, value in options.items() if value is not None}
        for key, value in options.items():
            if key not in OPTIONS:
                raise ValueError(f"the mapping has the unknown key {_shown(key)}. Its keys are {', '.join(OPTIONS)}")
            if not isinstance(value, dict if key == "kinds" else str):
                raise ValueError(f"in the mapping, {key} must be {'an object' if key == 'kinds' else 'a string'}")
        self.fields = {key: options.get(key, default).strip() for key, default in FIELDS.items()}
        for key, path in self.fields.items():
            if not all(path.split(".")):
                raise ValueError(f"--{key.replace('_', '-')}: {_shown(path)} is not the name of a field")
        self._every_row = _kind("--as", options["as"]) if "as" in options else None
        if self._every_row and (options.get("kinds") or "kind_field" in options):
            raise ValueError("--as gives every row the same kind, so it cannot be used with --kind or --kind-field")
        own = {_letters(word): _kind(f"--kind {word}", kind) for word, kind in options.get("kinds", {}).items()}
        # A log's own numbers mean something else than the API's, and `*` takes all that the user has not named.
        self._words = {} if "*" in own else {_letters(kind): kind for kind in KINDS if kind != "ignore"}
        for number, kind in enumerate(() if "*" in own else API_KINDS, 1):
            self._words |= {_letters(f"outcome-kind-{kind}"): kind} | ({} if own else {str(number): kind})
        self._words |= own
        self.other_words: Counter[str] = Counter()
        self.digest = hashlib.sha256(json.dumps(options, sort_keys=True).encode()).hexdigest()[:16]
        self.reason: str = options.get("reason", "").strip()
        if "reason" in options and not 1 <= len(self.reason.encode()) <= REASON_BYTES_MAX:
            raise ValueError(f"--reason: must have 1 to {REASON_BYTES_MAX} bytes")
        if not self.reason and "reversal" in (self._every_row, *own.values()):
            raise ValueError("reversals need --reason")
        has_aliases = self._every_row == "reversal" and "token_field" not in options
        self._token_fields = (self.fields["token_field"], *(TOKEN_ALIASES if has_aliases else ()))
        self._unit_ms = _unit_ms(options.get("length_unit"), self.fields["length_field"])

    def read(self, text: str) -> OutcomeEvent | Reversal | Skipped:
        """Reads a row that is one JSON object.

        Raises:
            BadRowError: The row is invalid.
        """
        row = _parse(text.removeprefix("\ufeff"))
        if not isinstance(row, _Object):
            raise BadRowError(f"expected a JSON object, got {_shown(text)}", has_token=False)
        values = [_find(row, path) for path in self._token_fields]
        token = next(filter(None, map(_text, values)), None)
        if token is None:
            placement_id = _text(self._value(row, "id_field")) if self.reason else None
            if placement_id and self._meaning(_text(self._value(row, "kind_field"))) == "reversal":
                return _reversal(placement_id)
            return Skipped.NO_FIELD if values[0] is ABSENT else Skipped.NO_TOKEN
        word = None if self._every_row else _text(self._value(row, "kind_field"))
        kind = self._meaning(word)
        if kind is None:
            problem = f"{_shown(word)} is unknown" if word else "the value is missing"
            raise self._wrong("kind_field", f"{problem}. Write one of {', '.join(API_KINDS)}, or map it with --kind")
        if kind == "ignore":
            return Skipped.IGNORED
        if kind == "reversal":
            if not self.reason:
                raise self._wrong("kind_field", "a reversal needs --reason")
            return _reversal(token)
        return self._event(row, token, kind)

    def _event(self, row: _Object, token: str, kind: str) -> OutcomeEvent:
        if LIKE_AN_ID.fullmatch(token):
            raise BadRowError(f"{_shown(token)} is a placement id, but a report needs the token")
        name = kind.removeprefix("last-")
        event = OutcomeEvent(
            token=_token(token, 1),
            kind=f"OUTCOME_KIND_{name.upper().replace('-', '_')}",  # type: ignore[arg-type, unused-ignore]
            last=name != kind or self._flag(row, "last_field"),
            new_listener=self._flag(row, "new_listener_field"),
        )
        try:
            event.stream_ms = _length_ms(self._value(row, "length_field"), self._unit_ms)
        except ValueError as error:
            # Many logs have a length such as -1 in the rows that need none.
            if is_play(event):
                raise self._wrong("length_field", str(error)) from None
        return event

    def _meaning(self, word: str | None) -> str | None:
        if self._every_row or not word:
            return self._every_row
        if kind := self._words.get(_letters(word)):
            return kind
        shown = word[:SHOWN_CHARS]
        if "*" in self._words and (shown in self.other_words or len(self.other_words) < OTHER_WORDS_MAX):
            self.other_words[shown] += 1
        return self._words.get("*")

    def _flag(self, row: _Object, option: str) -> bool:
        text = _text(self._value(row, option)) or "false"
        if text.lower() not in FLAGS:
            raise self._wrong(option, f"{_shown(text)} has the wrong type. Write true or false")
        return FLAGS[text.lower()]

    def _value(self, row: _Object, option: str) -> object:
        return _find(row, self.fields[option])

    def _wrong(self, option: str, why: str) -> BadRowError:
        return BadRowError(f"{self.fields[option]}: {why}")


def is_play(event: OutcomeEvent) -> bool:
    """Whether an event is judged by its length."""
    is_used = event.kind != outcome_pb2.OUTCOME_KIND_NOT_USED
    return event.kind == outcome_pb2.OUTCOME_KIND_STREAM or (event.last and is_used)


@lru_cache(maxsize=1_024)
def _short_letters(name: str) -> str:
    return re.sub("[-_ ]", "", name).lower()


def _letters(name: str) -> str:
    """`streamMs`, `Stream ms` and `stream_ms` are the same name."""
    return _short_letters(name) if len(name) <= SHOWN_CHARS else _short_letters.__wrapped__(name)


def _shown(text: str) -> str:
    return json.dumps(text[:SHOWN_CHARS]) + ("…" if len(text) > SHOWN_CHARS else "")


def _kind(option: str, text: object) -> str:
    for kind in KINDS:
        if _letters(kind) == _letters(str(text)):
            return kind
    raise ValueError(f"{option}: {_shown(str(text))} is not a kind. Write one of {', '.join(KINDS)}")


def _unit_ms(unit: str | None, path: str) -> int | None:
    """The unit is never guessed, because a last report with seconds read as milliseconds releases its token."""
    if unit is not None:
        if unit not in ("ms", "s"):
            raise ValueError(f"--length-unit: {_shown(unit)} is not a unit. Write ms or s")
        return 1_000 if unit == "s" else 1
    name = path.rpartition(".")[2]
    if "milli" in name.lower() or re.search("Ms$|^ms[A-Z]", name) or "ms" in re.split("[-_ ]", name.lower()):
        return None
    raise ValueError(f"the name {_shown(path)} does not show its unit. Add --length-unit ms or --length-unit s")


def _parse(text: str) -> object:
    try:
        return json.loads(text, object_pairs_hook=_Object)
    except (ValueError, RecursionError) as error:
        raise BadRowError(f"this is not valid JSON: {error}", has_token=False) from None


def _find(value: object, path: str) -> object:
    """The value at a path in an object, or in a string with the JSON of one."""
    if isinstance(value, str) and value.lstrip().startswith("{"):
        value = _parse(value)
    if not isinstance(value, _Object):
        return ABSENT
    found, rests = ABSENT, _rests(path)
    for key, member in value:
        rest = rests.get(_letters(key))
        if rest is None:
            continue
        inner = _find(member, rest) if rest else member
        if found is ABSENT or found is None:
            found = inner
        elif inner is not ABSENT and inner is not None and inner != found:
            raise BadRowError(f"{key}: the field is given twice")
    return found


@lru_cache(maxsize=1_024)
def _rests(path: str) -> dict[str, str]:
    """Each key that begins the path, with the rest of the path. A key may itself contain dots."""
    parts = path.split(".")
    return {_letters(".".join(parts[:at])): ".".join(parts[at:]) for at in range(1, len(parts) + 1)}


def _text(value: object) -> str | None:
    if value is ABSENT or value is None:
        return None
    if isinstance(value, list):
        return "{…}" if isinstance(value, _Object) else "[…]"
    text = value.strip() if isinstance(value, str) else json.dumps(value)
    return None if text.lower() in NOTHING else text


def _token(text: str, bytes_min: int) -> bytes:
    """Reads base64 in either alphabet, also escaped as in a URL, or hexadecimal digits."""
    try:
        if digits := HEX_TOKEN.fullmatch(text):
            token = bytes.fromhex(digits[1])
        else:
            letters = unquote(text).rstrip("=")
            token = base64.b64decode(letters + "=" * (-len(letters) % 4), b"-_", validate=True)
    except (binascii.Error, ValueError):
        token = b""
    if not bytes_min <= len(token) <= TOKEN_BYTES_MAX:
        raise BadRowError(f"{_shown(text)} is not a token. Copy the whole token from the placement")
    return token


def _reversal(text: str) -> Reversal:
    if not LIKE_AN_ID.fullmatch(text):
        return Reversal(_token(text, TOKEN_BYTES_MIN))
    if len(text) not in ID_CHARS:
        raise BadRowError(f"{_shown(text)} is not a placement id. Copy the whole id")
    return Reversal(text)


def _length_ms(value: object, unit_ms: int | None) -> int:
    text = _text(value)
    if text is None:
        raise ValueError(f"the value is missing. Write the stream's length, like {187_000 // (unit_ms or 1)}")
    if isinstance(value, str) and (parts := DOUBTFUL.fullmatch(text)) and (unit_ms != 1_000 or "," in text):
        raise ValueError(f"{_shown(text)} could mean {float(text.replace(',', '.')):g} or {parts[1]}{parts[2]}")
    try:
        length = float(text.replace(",", "."))
    except ValueError:
        length = math.nan
    if not math.isfinite(length):
        raise ValueError(f"{_shown(text)} is not a number")
    if length < 0:
        raise ValueError(f"{text[:SHOWN_CHARS]} is below 0")
    # Without a named unit, a fraction suggests seconds.
    if unit_ms is None and not length.is_integer():
        raise ValueError(f"{text[:SHOWN_CHARS]} is not a whole number like 187000")
    # Rounding up could bill a play that was just too short. The small addition only undoes the error of a float.
    return int(min(length * (unit_ms or 1) + 1e-6, LENGTH_MAX_MS))
