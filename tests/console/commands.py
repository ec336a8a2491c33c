"""Runs commands on the nodes that the Rust test has started and named in the environment."""

import json
import os
import subprocess
from typing import Any

from harness import PATIENCE_S

PROGRAM = os.environ["CONSOLE_PROGRAM"]
NODES = os.environ["CONSOLE_NODES"].split(",")


def andante(*words: str, token: str = "") -> Any:
    """Runs a command through the first node, and returns its JSON. By default it has the operator's token."""
    options = ["--addr", NODES[0], "--json", f"--timeout={PATIENCE_S}s"]
    environment = {**os.environ, "ANDANTE_TOKEN": token} if token else None
    done = subprocess.run([PROGRAM, *words, *options], capture_output=True, text=True, env=environment)
    assert done.returncode == 0, f"{words}: {done.stdout} {done.stderr}"
    return json.loads(done.stdout.splitlines()[-1])
