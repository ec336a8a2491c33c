"""What both deployments must be able to do."""

import json
from typing import Any

from runtime import Container, Runtime

CAMPAIGN = "spring"
PRICE_MICROS = 20_000


def step(text: str) -> None:
    print(f"-- {text}", flush=True)


def ask(node: Container, line: str) -> Any:
    """The JSON that a command prints, which is an empty object if the command failed."""
    _, output, _ = node.execute([*node.image.entrypoint, *line.split(), "--json"])
    return json.loads(output or "{}")


def until_healthy(runtime: Runtime, nodes: list[Container]) -> str:
    """Waits until the nodes are one healthy cluster without other members, and returns its id."""

    def is_healthy() -> bool:
        status = ask(nodes[0], "cluster status")
        return (status.get("health"), status.get("survives"), len(status.get("nodes", []))) == ("healthy", 1, 3)

    runtime.until("a healthy cluster of three nodes", is_healthy)
    ids = {runtime.until("an answer", lambda node=node: ask(node, "server info"))["cluster_id"] for node in nodes}
    assert len(ids) == 1, f"the nodes belong to several clusters: {ids}"
    return str(ids.pop())


def bill_a_play(runtime: Runtime, node: Container) -> None:
    money = f"--budget-micros 500000000 --price-micros {PRICE_MICROS}"
    node.andante(f"campaign create {CAMPAIGN} --owner northlight --track t --end +1h {money}")
    score = "score --listener anna --market SE --candidate a:1,t:0.999 --slate-length 1"
    placement = runtime.until("a placement", lambda: ask(node, score).get("tracks", [{}])[0].get("placement"))
    node.andante(f"outcome --kind stream --length 187s --last -- {placement['token']}")


def assert_play_is_billed(runtime: Runtime, node: Container) -> None:
    ledger = runtime.until("the campaign", lambda: ask(node, f"campaign get {CAMPAIGN}"))["campaign"]["ledger"]
    assert ledger["settled_micros"] == PRICE_MICROS, ledger


def assert_exports_work(node: Container) -> None:
    exported = node.andante("campaign export")
    assert CAMPAIGN in exported, exported
    bundle = json.loads(node.andante("debug bundle --out -"))
    assert not bundle["missing"] and len(bundle["nodes"]) == 3, bundle["missing"]
    assert all(one["memory_bytes"] and one["disk_used_bytes"] for one in bundle["activity"]["nodes"])
