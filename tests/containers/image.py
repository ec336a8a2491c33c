"""Builds the program and the image's files as deploy/Dockerfile says, without Docker."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def stages() -> list[list[tuple[str, str]]]:
    """The instructions of the stage that builds and of the stage that runs, each with its arguments."""
    text = (REPOSITORY / "deploy/Dockerfile").read_text().replace("\\\n", " ")
    found: list[list[tuple[str, str]]] = []
    for line in text.splitlines():
        name, _, arguments = line.partition(" ")
        if name == "FROM":
            found.append([])
        if name and not name.startswith("#"):
            found[-1].append((name, arguments))
    return found


BUILDING, RUNNING = stages()
COMPILE, *INSTALL = (command.strip() for command in dict(BUILDING)["RUN"].split("&&"))


def variables(stage: list[tuple[str, str]]) -> dict[str, str]:
    pairs = (arguments.partition("=") for name, arguments in stage if name == "ENV")
    return {key: value.strip('"') for key, _, value in pairs}


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=False, text=True, capture_output=True, cwd=REPOSITORY).stdout.strip()


def libraries(program: Path) -> list[Path]:
    return [Path(path) for path in re.findall(r"(/\S+) \(0x", output("ldd", program))]


def build() -> Path:
    """Compiles the program with the Dockerfile's own command."""
    subprocess.run(COMPILE, shell=True, check=True, cwd=REPOSITORY, env=os.environ | variables(BUILDING))
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    program = target / output("rustc", "--print", "host-tuple") / "dist/andante"
    assert not libraries(program), f"{program} needs libraries that the image lacks"
    return program


class Image:
    """The files and the settings of the image. A dynamically linked program also gets its libraries."""

    def __init__(self, program: Path, folder: Path) -> None:
        settings = dict(RUNNING)
        assert settings["FROM"] == "scratch"
        self.user, self.group = (int(number) for number in settings["USER"].split(":"))
        self.variables = variables(RUNNING)
        self.workdir = settings["WORKDIR"]
        self.entrypoint: list[str] = json.loads(settings["ENTRYPOINT"])
        self.command: list[str] = json.loads(settings["CMD"])

        copy = re.fullmatch(r"--from=build --chown=(\S+) (/\w+) /", settings["COPY"])
        assert copy, f"this check cannot follow COPY {settings['COPY']}"
        owner, source = copy.groups()
        self.files = folder / "image"
        built = folder / "target/host/dist/andante"
        built.parent.mkdir(parents=True)
        built.symlink_to(program)
        for command in INSTALL:
            subprocess.run(command.replace(f" {source}", f" {self.files}"), shell=True, check=True, cwd=folder)
        for library in libraries(program):
            inside = self.files / library.relative_to("/")
            inside.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(library, inside)
        subprocess.run(["chown", "-R", owner, self.files], check=True)
