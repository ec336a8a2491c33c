"""Measures the CPU time of a slate inside a Python and a Java ranker, for the released clients and for the work tree.

Each slate has ten tracks out of 500 candidates, half of which have a campaign. The two versions call the same node in
alternating rounds. The time includes gRPC's threads. The exit code is 1 if the median ratio misses its target.

It needs the Debian packages of the Java tests. Install the client with `pip install ./src/client/python`, then run
`python tests/bench/clients.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path

from nodes import node

from andante import Client

ROOT = Path(__file__).resolve().parents[2]
RELEASED = "5432b03"
TRACKS = [f"track-{number:016}" for number in range(500)]
SLATE_LENGTH = 10
DEADLINE_S = 30
# A slate should cost a ranker no more than with the released clients, apart from the noise of the measurement.
TARGETS = {"python": 1.1, "java": 1.1}
# Java needs about 25,000 calls until its compiler is done, and it counts CPU time in steps of 10 ms.
WARM_UP_SLATES = {"python": 200, "java": 30_000}
ROUND_SLATES = {"python": 200, "java": 1_000}
LIBRARIES = [
    "error-prone",
    "geronimo-annotation",
    "grpc-",
    "guava",
    "jctools",
    "jsr305",
    "netty-",
    "perfmark",
    "protobuf",
]


def rank(address: str) -> None:
    """Runs the Python ranker. Its input and output are those of `tests/java/SlateCost.java`."""
    chance = random.Random(1)
    with Client([address]) as client:
        build = partial(client.build_slate, deadline_s=DEADLINE_S)
        for line in sys.stdin:
            requests = [{track: 0.5 + chance.random() for track in TRACKS} for _ in range(int(line))]
            placements = 0
            began_s = time.process_time()
            for request in requests:
                slate = build(request, SLATE_LENGTH, listener_id="anna", surface="radio", market="SE")
                if slate.error:
                    raise slate.error
                placements += len(slate.placements)
            print((time.process_time() - began_s) * 1e6 / len(requests), placements / len(requests), flush=True)


def build_python(tree: Path, folder: Path, address: str) -> list[str | Path]:
    """Installs the client of a source tree, and returns the command of its ranker."""
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
    subprocess.run([*install, "--target", folder, tree / "src/client/python"], check=True)
    path = os.pathsep.join([str(folder), str(Path(__file__).parent)])
    return ["env", f"PYTHONPATH={path}", sys.executable, "-c", f"import clients; clients.rank({address!r})"]


def build_java(tree: Path, folder: Path, address: str) -> list[str | Path]:
    """Compiles the client of a source tree, and returns the command of its ranker."""
    jars = [jar for name in LIBRARIES for jar in sorted(Path("/usr/share/java").glob(f"{name}*.jar"))]
    path = os.pathsep.join(map(str, [folder, *jars]))
    protos = tree / "src/api/proto"
    protoc = ["protoc", "--plugin=protoc-gen-grpc-java=/usr/bin/grpc_java_plugin", f"--proto_path={protos}"]
    outputs = [f"--java_out={folder}", f"--grpc-java_out={folder}"]
    subprocess.run([*protoc, *outputs, *protos.glob("andante/v1/*.proto")], check=True)
    sources = [*folder.rglob("*.java"), *tree.glob("src/client/java/src/**/*.java"), tree / "tests/java/SlateCost.java"]
    javac = ["javac", "-nowarn", "-encoding", "UTF-8", "-proc:none", "-classpath", path, "-d", folder]
    subprocess.run([*javac, *sources], check=True)
    return ["java", "-classpath", path, "SlateCost", address, str(len(TRACKS)), str(SLATE_LENGTH)]


def measure(ranker: subprocess.Popen[str], slates: int) -> tuple[float, float]:
    """Returns the microseconds of CPU time and the placements for one slate."""
    assert ranker.stdin and ranker.stdout
    print(slates, file=ranker.stdin, flush=True)
    micros, placements = (ranker.stdout.readline() or sys.exit("a ranker has failed")).split()
    return float(micros), float(placements)


def compare(language: str, commands: dict[str, list[str | Path]], rounds: int) -> float:
    """Prints the medians of both versions, and returns the median of the rounds' ratios."""
    results: dict[str, list[tuple[float, float]]] = {version: [] for version in commands}
    with ExitStack() as stack:
        rankers = {}
        for version, command in commands.items():
            ranker = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            rankers[version] = stack.enter_context(ranker)
            measure(ranker, WARM_UP_SLATES[language])
        for number in range(rounds):
            for version in sorted(rankers, reverse=number % 2 == 1):
                results[version].append(measure(rankers[version], ROUND_SLATES[language]))
    for version, rows in results.items():
        micros, placements = map(statistics.median, zip(*rows, strict=True))
        print(f"{language}, {version}: {micros:.0f} µs and {placements:.1f} placements for a slate")
    ratios = [new[0] / old[0] for old, new in zip(results["released"], results["work tree"], strict=True)]
    ratio = statistics.median(ratios)
    print(
        f"{language}: ratio {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}), target {TARGETS[language]}",
        flush=True,
    )
    return ratio


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--released", default=RELEASED, help="the commit to compare with")
    parser.add_argument("--language", choices=TARGETS, help="measures only this client")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()

    has_missed = False
    with tempfile.TemporaryDirectory() as folder, node(options.program, Path(folder, "data")) as (_, address):
        paths = ["src/client", "src/api/proto", "tests/java"]
        archive = subprocess.check_output(["git", "archive", options.released, *paths], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        settings = {"owner": "label", "end": timedelta(days=7), "budget": "100000000", "price": "0.002"}
        # The rankers ask for the same listener each time, who would soon get no more placements under a frequency cap.
        settings["frequency_cap"] = 0
        with Client([address]) as client:
            assert not client.import_campaigns(
                {track: settings | {"track_ids": [track]} for track in TRACKS[::2]}
            ).failed
        for language, build in {"python": build_python, "java": build_java}.items():
            if options.language in (None, language):
                trees = {"released": Path(folder), "work tree": ROOT}
                commands = {
                    name: build(tree, Path(tempfile.mkdtemp(dir=folder)), address) for name, tree in trees.items()
                }
                has_missed |= compare(language, commands, options.rounds) > TARGETS[language]
    return int(has_missed)


if __name__ == "__main__":
    sys.exit(main())
