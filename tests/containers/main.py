"""Runs the image with the Compose file and the manifests. deploy/check-containers starts this script."""

import argparse
import sys
from pathlib import Path

import compose
import kubernetes
from runtime import Runtime

CHECKS = {"compose": compose.check, "kubernetes": kubernetes.check}
# Such a line means that the program expects something of its surroundings that a container does not give.
COMPLAINTS = ["chmod", "Permission denied", "Read-only file system", "No such file", "not permitted", "no such setting"]
TAIL_LINES = 15


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program andante")
    parser.add_argument("folder", type=Path, help="an empty folder for the containers' files")
    parser.add_argument("checks", nargs="*", help=f"any of {', '.join(CHECKS)}; the default is all")
    args = parser.parse_args()
    runtime = Runtime(args.program, args.folder)
    try:
        for name in args.checks or CHECKS:
            CHECKS[name](runtime)
    except BaseException:
        for container in runtime.containers[-6:]:
            lines = container.log.read_text().splitlines()[-TAIL_LINES:]
            print(f"== {container.spec.name}", *lines, sep="\n", file=sys.stderr)
        raise
    for container in runtime.containers:
        for line in container.log.read_text().splitlines():
            assert not any(complaint in line for complaint in COMPLAINTS), f"{container.spec.name}: {line}"


if __name__ == "__main__":
    main()
