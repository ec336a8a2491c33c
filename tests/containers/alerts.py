"""Evaluates the alert rules with what real nodes export."""

import json
import shutil
import subprocess

from image import REPOSITORY
from runtime import Container, Runtime, fetch

RULES = [str(REPOSITORY / "deploy/prometheus/recommended-alerts.yaml")]
# The scrapes are repeated for this long, which is enough for every alert about the present state.
MINUTES = 31


def series(job: str, node: Container) -> dict[str, str]:
    """The values of one scrape, under the names that Prometheus gives them."""
    target = f'job="{job}",instance="{node.spec.name}"'
    values = {f"up{{{target}}}": "1"}
    for line in (fetch(f"http://{node.address}:7401/metrics") or "").splitlines():
        if not line.startswith("#"):
            name, _, value = line.rpartition(" ")
            metric, _, labels = name.removesuffix("}").partition("{")
            values[f"{metric}{{{target},{labels}}}"] = value
    return values


def complaint(runtime: Runtime, values: dict[str, str]) -> str:
    """What promtool says about the alerts that fire with these values. It is empty if none does."""
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": f"{value}x{MINUTES}"} for name, value in values.items()],
        "promql_expr_test": [{"expr": 'ALERTS{alertstate="firing"}', "eval_time": f"{MINUTES}m", "exp_samples": []}],
    }
    file = runtime.folder / "alerts.test.json"
    file.write_text(json.dumps({"rule_files": RULES, "evaluation_interval": "1m", "tests": [test]}))
    ended = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    return ended.stdout + ended.stderr if ended.returncode else ""


def check(runtime: Runtime, jobs: dict[str, list[Container]]) -> None:
    """Asserts that a healthy cluster fires no alert, and that it would fire one if a shard were unavailable."""
    if not shutil.which("promtool"):
        print("SKIPPED the alerts with real scrapes: promtool is missing")
        return

    def quiet_scrapes() -> dict[str, str] | None:
        scrapes = [series(job, node) for job, nodes in jobs.items() for node in nodes]
        values = {name: value for scrape in scrapes for name, value in scrape.items()}
        if said := complaint(runtime, values):
            print(said, flush=True)
        return None if said else values

    values = runtime.until("scrapes that fire no alert", quiet_scrapes)
    unavailable = {name: "1" for name in values if 'kind="shard_unavailable"' in name}
    assert "AndanteClusterInDanger" in complaint(runtime, values | unavailable)
