"""A small container runtime. It expects namespaces of its own for mounts, processes and the network."""

import os
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import TypeVar

from image import Image

# The address of this process in the containers' network, which has no route to any other.
GATEWAY = "10.0.0.1"
# Every runtime provides these. Unlike other builds, the static program reads its random numbers from them.
DEVICES = ["/dev/null", "/dev/random", "/dev/urandom", "/dev/zero"]
# A node may give up joining while the others start. More starts than this are a crash loop.
STARTS_MAX = 5
PATIENCE_S = 180
POLL_S = 0.5
# The exit code of a process that has nothing to finish when it gets SIGTERM.
TERMINATED = 143

T = TypeVar("T")
# In the value of a variable, this stands for the address that the container will get.
OWN_ADDRESS = "<own address>"


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def fetch(request: str | urllib.request.Request) -> str | None:
    """The body of a successful answer."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as answer:
            return str(answer.read().decode())
    except OSError:
        return None


@dataclass
class Spec:
    """What a deployment file says about one container."""

    name: str
    # The arguments after the image's entry point. Without any, the image's command applies.
    arguments: list[str]
    variables: dict[str, str]
    # The volume of each path, and whether it is read-only.
    mounts: dict[str, tuple[Path, bool]]
    user: tuple[int, int]
    grace_s: int
    restarts: bool
    host_names: list[str] = field(default_factory=list)
    search_domains: list[str] = field(default_factory=list)


class Runtime:
    """The network, its name server, the volumes and the containers."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.folder = folder
        self.numbers = count(2)
        self.containers: list[Container] = []
        run("mount", "-t", "tmpfs", "containers", folder)
        self.image = Image(program, folder)
        run("ip", "link", "set", "lo", "up")
        # Without a fixed address, the bridge would change its address whenever a container comes or goes.
        run("ip", "link", "add", "name", "hub", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/16", "dev", "hub")
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((GATEWAY, 53))
        threading.Thread(target=self.serve_names, args=[server], daemon=True).start()

    def serve_names(self, server: socket.socket) -> None:
        """Answers DNS queries (RFC 1035) with the addresses of the containers that exist now."""
        while True:
            query, sender = server.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            named = [one for one in self.containers if one.exists and ".".join(labels) in one.spec.host_names]
            addresses = [one.address for one in named if query[at + 1 : at + 3] == b"\0\1"]
            flags = 0x8180 if named else 0x8183
            head = query[:2] + struct.pack(">5H", flags, 1, len(addresses), 0, 0) + query[12 : at + 5]
            records = (struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(one) for one in addresses)
            server.sendto(head + b"".join(records), sender)

    def volume(self, owner: tuple[int, int], mode: int) -> Path:
        """An empty file system."""
        path = self.folder / f"volume-{next(self.numbers)}"
        path.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"uid={owner[0]},gid={owner[1]},mode={mode:o}", "volume", path)
        return path

    def until(self, what: str, check: Callable[[], T | None]) -> T:
        """Waits for a true result. Meanwhile it restarts ended containers if their files ask for that."""
        deadline = time.monotonic() + PATIENCE_S
        while not (result := check()):
            assert time.monotonic() < deadline, f"waited {PATIENCE_S} s for {what}"
            for container in self.containers:
                if container.exists and container.spec.restarts and container.process.poll() is not None:
                    container.start()
            time.sleep(POLL_S)
        return result


class Container:
    """A process in a read-only root, with its own address, without privileges, and with the process id 1."""

    def __init__(self, runtime: Runtime, spec: Spec) -> None:
        number, self.spec, self.image = next(runtime.numbers), spec, runtime.image
        self.address, self.link = f"10.0.{number // 256}.{number % 256}", f"link{number}"
        self.root, self.network, self.log = (runtime.folder / f"{part}-{number}" for part in ("root", "net", "log"))
        self.connect()
        self.mount()
        self.exists, self.starts = True, 0
        runtime.containers.append(self)
        self.start()

    def connect(self) -> None:
        self.network.touch()
        run("unshare", f"--net={self.network}", "true")
        run(
            "ip", "link", "add", self.link, "master", "hub", "up", "type", "veth", "peer", "eth0", "netns", self.network
        )
        inside = f"ip link set lo up && ip link set eth0 up && ip address add {self.address}/16 dev eth0"
        run("nsenter", f"--net={self.network}", "sh", "-c", inside)

    def mount(self) -> None:
        run("cp", "--archive", "--link", self.image.files, self.root)
        search = f"search {' '.join(self.spec.search_domains)}\noptions ndots:5\n" if self.spec.search_domains else ""
        (self.root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\n{search}")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        for path in ["/proc", "/dev", *self.spec.mounts]:
            self.outside(path).mkdir(parents=True, exist_ok=True)
        devices = {device: (Path(device), False) for device in DEVICES}
        for device in devices:
            self.outside(device).touch()
        for path, (source, is_read_only) in ({"/": (self.root, True)} | devices | self.spec.mounts).items():
            run("mount", "--bind", "-o", "ro" if is_read_only else "rw", source, self.outside(path))

    def outside(self, path: str) -> Path:
        return self.root / path.lstrip("/")

    def launch(self, command: list[str], **streams: object) -> "subprocess.Popen[str]":
        user, group = self.spec.user
        nsenter, setpriv, unshare = (shutil.which(name) for name in ("nsenter", "setpriv", "unshare"))
        wrapper = [nsenter, f"--net={self.network}", setpriv, "--no-new-privs", unshare, "--pid", "--fork"]
        wrapper += ["--mount-proc", f"--root={self.root}", f"--wd={self.image.workdir}"]
        wrapper += [f"--setuid={user}", f"--setgid={group}"]
        variables = {"HOME": "/", "HOSTNAME": self.spec.name} | self.image.variables | self.spec.variables
        variables = {name: value.replace(OWN_ADDRESS, self.address) for name, value in variables.items()}
        options = {"env": variables, "stdin": subprocess.DEVNULL, "text": True, "start_new_session": True}
        return subprocess.Popen(wrapper + command, umask=0o022, **options, **streams)

    def start(self) -> None:
        self.starts += 1
        assert self.starts <= STARTS_MAX, f"{self.spec.name} keeps ending"
        with self.log.open("a") as log:
            command = self.image.entrypoint + (self.spec.arguments or self.image.command)
            self.process = self.launch(command, stdout=log, stderr=log)

    def execute(self, command: list[str]) -> tuple[int, str, str]:
        """Runs another command in the container, and returns its exit code, its output and its errors."""
        process = self.launch(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = process.communicate(timeout=PATIENCE_S)
        return process.returncode, output, errors

    def andante(self, line: str) -> str:
        """The output of a command that must succeed."""
        code, output, errors = self.execute(self.image.entrypoint + line.split())
        assert code == 0, f"`andante {line}` in {self.spec.name} ended with {code}: {errors}"
        return output

    def finish(self, patience_s: int = PATIENCE_S) -> int:
        """Waits for the process, removes the container, and returns the exit code."""
        code = self.process.wait(patience_s)
        self.exists = False
        run("ip", "link", "delete", self.link)
        return code

    def stop(self, expected: int = 0) -> None:
        os.killpg(self.process.pid, signal.SIGTERM)
        code = self.finish(self.spec.grace_s)
        assert code == expected, f"{self.spec.name} ended with {code} after SIGTERM"

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.finish()
