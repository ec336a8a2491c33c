"""Runs live nodes for the benchmarks."""

from __future__ import annotations

import os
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
