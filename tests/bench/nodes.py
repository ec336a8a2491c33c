"""Runs live nodes for the benchmarks, measures them, and writes their track registers."""

from __future__ import annotations

import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from andante import BatcherConfig

# A busy machine must not turn into lost traffic.
SCORE_DEADLINE_S = 2.0
# Every report is a replicated write. Larger batches keep the load on the nodes low.
BATCHES = BatcherConfig(max_age_s=0.5)
START_PATIENCE_S = 120
SHORT_LIFETIMES = {
    "retry_window_ms": 5_000,
    "close_grace_ms": 0,
    "allowance_life_max_ms": 10_000,
    "snapshot_every_entries": 200,
}
WORDS = ["midnight", "sun", "river", "älskar", "blue", "electric", "corazón", "home", "winter", "dancing", "light"]


@contextmanager
def cluster(
    program: Path,
    port: int,
    count: int = 3,
    options: Sequence[str] = (),
    *,
    shards: int = 3,
    serve_only: int = 0,
    fill: Callable[[str], object] = lambda _: None,
) -> Iterator[list[str]]:
    """Runs a cluster, and yields the gRPC addresses. Each node has three loopback ports: gRPC, HTTP and peers.

    The last `serve_only` of the nodes hold no shard. `fill` gets the first node's address before the others join.
    """
    holding = count - serve_only
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("ANDANTE", "OTEL_"))}
    addresses = [f"127.0.0.1:{port + 3 * node}" for node in range(count)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="andante-bench-")))
        nodes: dict[Path, subprocess.Popen[bytes]] = {}

        def start(node: int, *arguments: str, **variables: str) -> None:
            ports = enumerate(["grpc", "http", "peer"], start=port + 3 * node)
            command = [str(program), "node", f"--data-dir={folder / str(node)}", *arguments, *options]
            command += [f"--{kind}=127.0.0.1:{number}" for number, kind in ports]
            command += [f"--set=settings.score_deadline_ms={SCORE_DEADLINE_S * 1_000:.0f}"]
            log = folder / f"{node}.log"
            with log.open("w") as output:
                process = subprocess.Popen(command, env=environment | variables, stdout=output, stderr=output)
            nodes[log] = stack.enter_context(process)
            stack.callback(process.kill)

        def wait(what: str) -> Iterator[None]:
            """Yields again and again while the nodes run and there is time left."""
            until = time.monotonic() + START_PATIENCE_S
            while time.monotonic() < until:
                for log, process in nodes.items():
                    if process.poll() is not None:
                        sys.exit(f"a node has stopped. Its log is:\n{log.read_text()}")
                yield
                time.sleep(0.5)
            sys.exit(f"{what} within {START_PATIENCE_S} s")

        def ask(*arguments: str) -> str:
            command = [str(program), *arguments, "--addr", addresses[0]]
            return subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout.strip()

        start(0, f"--shards={shards}")
        # The log proves that the port belongs to this node and not to one that was already running.
        next(_ for _ in wait("the first node did not start") if "serves gRPC" in (folder / "0.log").read_text())
        token = next(filter(None, (ask("access", "join-token") for _ in wait("there was no join token"))))

        def join(nodes: range, *arguments: str) -> None:
            for node in nodes:
                start(node, f"--join=127.0.0.1:{port + 2}", *arguments, ANDANTE_JOIN_TOKEN=token)
            logs = [folder / f"{node}.log" for node in nodes]
            next(_ for _ in wait("a node did not join") if all("serves gRPC" in log.read_text() for log in logs))

        fill(addresses[0])
        join(range(1, holding))
        next(_ for _ in wait("the cluster did not form") if holding == 1 or "survives 1" in ask("cluster", "status"))
        if holding > 3:
            rebalance = ["cluster", "rebalance", "--wait", "--moves-at-once=8"]
            next(_ for _ in wait("the shards did not spread") if ask(*rebalance))
        join(range(holding, count), "--serve-only")
        yield addresses


@contextmanager
def node(
    program: Path, data: Path, shards: int = 4, settings: dict[str, int] = SHORT_LIFETIMES, port: int = 0
) -> Iterator[tuple[int, str]]:
    """Runs a node, and yields its process id and its address. Without a first port, it takes any three."""
    with ExitStack() as ports:
        sockets = [ports.enter_context(socket.create_server(("127.0.0.1", port and port + at))) for at in range(3)]
        addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in sockets]
    command = [str(program), "node", f"--data-dir={data}", f"--shards={shards}", "--log-filter=error"]
    command += [f"--{kind}={address}" for kind, address in zip(["grpc", "http", "peer"], addresses, strict=True)]
    command += [f"--set=settings.{name}={value}" for name, value in settings.items()]
    # Huge pages would hide the growth of a small node.
    with subprocess.Popen(command, env={**os.environ, "MIMALLOC_ALLOW_THP": "0"}, stdout=subprocess.DEVNULL) as process:
        try:
            until = time.monotonic() + START_PATIENCE_S
            while subprocess.run([program, "campaign", "list", "--addr", addresses[0]], capture_output=True).returncode:
                if process.poll() is not None or time.monotonic() > until:
                    sys.exit("the node did not start")
                time.sleep(0.2)
            yield process.pid, addresses[0]
        finally:
            process.kill()


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory(pid: int, field: str) -> int:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status[field].split()[0]) << 10


def write_tracks(path: Path, owners: Sequence[str], chance: random.Random) -> list[str]:
    """Writes a register with one track for each entry of `owners`, and returns the ids, which have 22 characters."""
    ids = [f"{chance.getrandbits(88):022x}" for _ in owners]
    with path.open("w", encoding="utf-8") as file:
        file.write("track_id,title,artist,isrc,owner,eligible\n")
        for number, (track, owner) in enumerate(zip(ids, owners, strict=True)):
            title = " ".join(chance.choices(WORDS, k=3))
            isrc = f"SEA{number // 10**7:02}{number % 10**7:07}"
            file.write(f"{track},{title},The Artist {number // 20},{isrc},{owner},yes\n")
    return ids
