"""Generates typed Python code from the .proto files and adds it to the wheel."""

from importlib import resources
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from grpc_tools import protoc
from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GeneratedCode(BuildHookInterface[Any]):
    """A build hook that adds the package `andante.v1`."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        protos = Path(self.root).parents[1] / "api" / "proto"
        files = sorted(str(path) for path in protos.glob("andante/v1/*.proto"))
        # The hook keeps this folder alive until the build is over.
        self.folder = TemporaryDirectory()
        outputs = [f"--{kind}_out={self.folder.name}" for kind in ("python", "grpc_python", "mypy", "mypy_grpc")]
        includes = [f"-I{protos}", f"-I{resources.files('grpc_tools') / '_proto'}"]
        if not files or protoc.main(["protoc", *includes, *outputs, *files]) != 0:
            raise RuntimeError(f"could not generate code from the .proto files in {protos}")
        build_data["force_include"][f"{self.folder.name}/andante/v1"] = "andante/v1"
