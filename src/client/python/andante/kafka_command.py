"""The command `andante-kafka`."""

from __future__ import annotations

import argparse
import json
import logging
import os
import signal
import sys
from collections.abc import Iterable
from pathlib import Path

from andante.client import Client
from andante.errors import AndanteError
from andante.play_log import FIELDS, KINDS, OPTIONS, LogMapping

# These are the exit codes of the program `andante`.
FAILED, USAGE, REFUSED, UNAVAILABLE = 1, 2, 4, 5

EPILOG = """Example:
  andante-kafka plays --brokers kafka.example:9092 --rejects plays-rejected --mapping plays.json

Exit codes:
  0  The consumer was stopped by SIGTERM or Ctrl-C.
  1  Kafka reported a fatal error.
  2  An option is invalid.
  4  The cluster refused the reports.
  5  The consumer was stopped during an outage. The group reads its last messages again."""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="andante-kafka",
        description="Bill the plays in Kafka topics. Each message is one JSON object.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("topics", nargs="+", metavar="TOPIC", help="A topic with plays.")
    add("--brokers", metavar="HOST:PORT,...", help="Required unless the settings have bootstrap.servers.")
    add("--rejects", metavar="TOPIC", required=True, help="The topic for bad rows and refused tokens.")
    add("--group", help="The consumer group, by default `andante`. A new group begins with the oldest messages.")
    add("--settings", type=Path, metavar="FILE", help="A file with KEY=VALUE lines for librdkafka, such as passwords.")
    add("-X", action="append", default=[], metavar="KEY=VALUE", help="A setting for librdkafka. You can give several.")

    add = parser.add_argument_group("mapping options, as for `andante ingest`").add_argument
    add("--mapping", type=Path, metavar="FILE", help="Read these options from a JSON file. Options override it.")
    for option, default in FIELDS.items():
        add(f"--{option.replace('_', '-')}", metavar="FIELD", help=f"The default is `{default}`.")
    add("--length-unit", choices=["ms", "s"], help="Required unless the length's name says milliseconds.")
    add("--kind", action="append", default=[], metavar="WORD=KIND", help=f"A kind is one of {', '.join(KINDS)}.")
    add("--as", metavar="KIND", help="Give every row this kind.")
    add("--reason", metavar="TEXT", help="Why plays are reversed. Without it, no row reverses a play.")

    add = parser.add_argument_group("connection options").add_argument
    add("--addr", default=os.environ.get("ANDANTE_ADDR") or "127.0.0.1:7400", help="The nodes, or ANDANTE_ADDR.")
    add("--ca", type=Path, default=os.environ.get("ANDANTE_CA") or None, help="The authority's file, or ANDANTE_CA.")
    token_help = "The file with the access token, or ANDANTE_TOKEN_FILE. ANDANTE_TOKEN may hold the token itself."
    add("--token-file", type=Path, default=os.environ.get("ANDANTE_TOKEN_FILE") or None, help=token_help)
    return parser


def _mapping(args: argparse.Namespace) -> LogMapping:
    try:
        options = json.loads(args.mapping.read_bytes()) if args.mapping else {}
    except ValueError as error:
        raise ValueError(f"{args.mapping} is not a mapping in JSON: {error}") from None
    if not isinstance(options, dict) or not isinstance(options.get("kinds", {}), dict):
        raise ValueError(f"{args.mapping} must be a JSON object, and so must its `kinds`")
    if getattr(args, "as"):
        options |= {"kinds": {}, "kind_field": None}
    options |= {key: value for key, value in vars(args).items() if key in OPTIONS and value is not None}
    for word, equals, kind in (typed.rpartition("=") for typed in args.kind):
        if not equals:
            raise ValueError("--kind: write it like play_ended=last-stream, or use --as for all rows")
        options.setdefault("kinds", {})[word] = kind
    return LogMapping(options)


def _pairs(lines: Iterable[str], source: object) -> dict[str, str]:
    pairs = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        key, equals, value = line.partition("=")
        if line and not line.startswith("#"):
            if not equals:
                # The text may be a password, so it is not shown.
                raise ValueError(f"{source}: entry {number} is not KEY=VALUE")
            pairs[key.strip()] = value.strip()
    return pairs


def _settings(args: argparse.Namespace) -> dict[str, str]:
    lines = args.settings.read_text("utf-8-sig").splitlines() if args.settings else []
    settings = {"group.id": "andante"} | _pairs(lines, args.settings) | _pairs(args.X, "-X")
    settings |= {key: value for key, value in [("bootstrap.servers", args.brokers), ("group.id", args.group)] if value}
    if not settings.get("bootstrap.servers"):
        raise ValueError("--brokers is missing")
    return settings


def _fail(code: int, why: object) -> int:
    print(f"error: {why}", file=sys.stderr)
    return code


def main() -> int:
    """Runs the command, and returns its exit code. At its end it prints the rows by their results, as JSON."""
    args = _parser().parse_args()
    try:
        from confluent_kafka import KafkaException

        from andante.kafka import AbandonedError, PlayConsumer
    except ImportError as error:
        return _fail(USAGE, f"{error}. Install the client with its extra, as in `pip install 'andante-client[kafka]'`")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s: %(message)s")
    try:
        mapping, settings = _mapping(args), _settings(args)
        token = args.token_file.read_text if args.token_file else os.environ.get("ANDANTE_TOKEN") or None
        client = Client(args.addr, ca_pem=args.ca.read_bytes if args.ca else None, token=token)
        consumer = PlayConsumer(client, mapping, settings, args.topics, args.rejects)
    except (ValueError, OSError, KafkaException) as error:
        return _fail(USAGE, error)

    def stop(number: int, _: object) -> None:
        consumer.stop()
        # A second signal ends the process at once.
        signal.signal(number, signal.SIG_DFL)

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    try:
        with client:
            consumer.run()
    except AbandonedError as error:
        return _fail(UNAVAILABLE, error)
    except AndanteError as error:
        return _fail(REFUSED, error)
    except KafkaException as error:
        return _fail(FAILED, error)
    finally:
        print(json.dumps({"event": "summary", "rows": consumer.counts.total(), "results": consumer.counts}))
    return 0
