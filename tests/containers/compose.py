"""Runs deploy/compose.yaml as Docker Compose would."""

from pathlib import Path

import yaml
from image import REPOSITORY
from runtime import TERMINATED, Container, Runtime, Spec

from cluster import ask, assert_exports_work, assert_play_is_billed, bill_a_play, step, until_healthy

FILE = REPOSITORY / "deploy/compose.yaml"
# A key that this check does not know could change how a container runs.
FOLLOWED = {"build", "environment", "healthcheck", "read_only", "restart", "stop_grace_period", "tmpfs", "volumes"}
IGNORED = {"cap_drop", "ports", "security_opt"}


class Compose:
    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.services = yaml.safe_load(FILE.read_text())["services"]
        self.volumes: dict[str, Path] = {}
        for name, service in self.services.items():
            assert set(service) <= FOLLOWED | IGNORED and service["read_only"], f"{name} has {sorted(service)}"
            # Without `build`, Compose would pull an image of somebody else from a public registry.
            dockerfile = FILE.parent / service["build"]["context"] / service["build"]["dockerfile"]
            assert dockerfile.resolve() == REPOSITORY / "deploy/Dockerfile", name

    def volume(self, name: str) -> Path:
        """A new volume gets the owner and the mode that the data directory has in the image."""
        if name not in self.volumes:
            folder = (self.runtime.image.files / "data").stat()
            self.volumes[name] = self.runtime.volume((folder.st_uid, folder.st_gid), folder.st_mode & 0o7777)
        return self.volumes[name]

    def start(self, name: str, line: str = "") -> Container:
        """Does what `up` does for one service, or with a command line what `run` does."""
        service, image = self.services[name], self.runtime.image
        volumes = [one.split(":") for one in service["volumes"]]
        mounts = {path: (self.volume(volume), mode == ["ro"]) for volume, path, *mode in volumes}
        mounts |= {path: (self.runtime.volume((0, 0), 0o1777), False) for path in service.get("tmpfs", [])}
        spec = Spec(
            name=name,
            arguments=line.split(),
            variables=service["environment"],
            mounts=mounts,
            user=(image.user, image.group),
            grace_s=int(service["stop_grace_period"].removesuffix("s")),
            restarts=not line and service["restart"] != "no",
            host_names=[] if line else [name],
        )
        return Container(self.runtime, spec)

    def until_checked(self, node: Container) -> Container:
        kind, *command = self.services[node.spec.name]["healthcheck"]["test"]
        assert kind == "CMD"
        self.runtime.until(f"the health check of {node.spec.name}", lambda: node.execute(command)[0] == 0)
        return node

    def up(self) -> list[Container]:
        return [self.until_checked(node) for node in [self.start(name) for name in self.services]]


def check(runtime: Runtime) -> None:
    step("Compose: form a cluster")
    compose = Compose(runtime)
    early = compose.start("node-2")
    runtime.until("node-2 to wait for its cluster", lambda: "not joined yet" in early.log.read_text())
    early.stop(TERMINATED)
    nodes = compose.up()
    cluster_id = until_healthy(runtime, nodes)
    bill_a_play(runtime, nodes[1])

    step("Compose: export and back up")
    assert_exports_work(nodes[0])
    nodes[0].andante("backup create /tmp/backup")
    nodes[0].andante("backup verify /tmp/backup")

    step("Compose: node-1 loses its volume while all nodes are down, and starts first")
    for node in nodes:
        node.kill()
    del compose.volumes["node-1"]
    first = compose.start("node-1")
    runtime.until("node-1 to wait for its cluster", lambda: "not joined yet" in first.log.read_text())
    nodes = [compose.until_checked(node) for node in [first, compose.start("node-2"), compose.start("node-3")]]
    assert ask(nodes[0], "server info")["cluster_id"] == cluster_id, "node-1 has formed a second cluster"
    until_healthy(runtime, nodes)
    assert_play_is_billed(runtime, nodes[0])

    step("Compose: recover from node-3")
    nodes[2].stop()
    for node in nodes[:2]:
        node.kill()
        del compose.volumes[node.spec.name]
    assert compose.start("node-3", "cluster recover --data-dir /data --yes").finish() == 0
    nodes = compose.up()
    assert until_healthy(runtime, nodes) == cluster_id
    assert ask(nodes[0], "cluster resume")["was_paused"]
    assert_play_is_billed(runtime, nodes[0])
    for node in nodes:
        node.kill()
