"""Starts a node, and nginx in front of it."""

import json
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import PATIENCE_S

PROGRAM = os.environ["CONSOLE_PROGRAM"]
SHIPPED = Path(__file__).parents[2] / "deploy" / "nginx.conf"
SECRET = "0123456789abcdef-secret-of-the-proxy"

# The least that an operator might write. It removes the path, replaces the host, and does not say that it ends TLS. It
# also drops the header that older browsers lack, and adds the token of another application.
MINIMAL = """server {
    listen 443 ssl;
    ssl_certificate /etc/nginx/tools.example.pem;
    ssl_certificate_key /etc/nginx/tools.example.key;
    location /andante/ {
        proxy_pass http://node-1.example:7400/;
        proxy_set_header Sec-Fetch-Site "";
        proxy_set_header Authorization "Bearer eyJhbGciOiJSUzI1NiJ9.e30.c2ln";
        proxy_set_header Cookie "city=Malm\xf6; $http_cookie";
    }
}"""

# Answers like oauth2-proxy, but takes the session from two plain cookies.
SIGN_ON = """server {
    listen 127.0.0.1:4180;
    location = /oauth2/auth {
        if ($cookie_email = "") { return 401; }
        add_header X-Auth-Request-Email $cookie_email always;
        add_header X-Auth-Request-Groups $cookie_groups always;
        return 202;
    }
    location = /oauth2/start { return 200 "Sign in, and return to $http_x_auth_request_redirect"; }
}"""


def shipped(*, signs_on: bool) -> str:
    """The configuration in `deploy`, for one node."""
    text = re.sub(r" *server node-[23].*\n", "", SHIPPED.read_text())
    return re.sub(r"(?m)^( +)#(?! )", r"\1", text) + SIGN_ON if signs_on else text


@contextmanager
def running(process: subprocess.Popen[str]) -> Iterator[None]:
    with process:
        try:
            yield
        finally:
            process.terminate()
            process.wait(PATIENCE_S)


class Site:
    """The files of a node and of its proxy. The proxy's port is reserved first, because the node must know it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
        self.front, self.sign_on = (f"127.0.0.1:{one.getsockname()[1]}" for one in self.sockets)
        self.url = f"https://{self.front}/andante"
        self.node_url = ""
        self.log = folder / "node.log"
        self.ca = folder / "andante-ca.pem"
        (folder / "andante-secret.conf").write_text(f'proxy_set_header X-Andante-Proxy-Secret "{SECRET}";')
        certificate = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=tools.example"
        files = "-keyout tools.example.key -out tools.example.pem"
        subprocess.run(["openssl", *certificate.split(), *files.split()], cwd=folder, check=True, capture_output=True)

    def close(self) -> None:
        for one in self.sockets:
            one.close()

    @property
    def operator(self) -> str:
        return (self.folder / "data" / "operator.token").read_text().strip()

    def andante(self, line: str) -> str:
        """Runs a command as the operator."""
        trust = ["--ca", str(self.ca)] if self.node_url.startswith("https") else []
        command = [PROGRAM, *line.split(), *trust, "--addr", self.node_url, f"--timeout={PATIENCE_S}s"]
        done = subprocess.run(command, env={"ANDANTE_TOKEN": self.operator}, capture_output=True, text=True)
        assert done.returncode == 0, f"{line}: {done.stdout} {done.stderr}"
        return done.stdout

    @contextmanager
    def node(self, **keys: str) -> Iterator[None]:
        keys |= {"auth": "on", "console_url": self.url, "log_filter": "info,andante=debug"}
        keys |= dict.fromkeys(("grpc", "http", "peer"), "127.0.0.1:0")
        command = [PROGRAM, "node", "--json", "--shards=2", "--data-dir=data"]
        command += [f"--set={key}={value}" for key, value in keys.items()]
        with self.log.open("a") as log:
            process = subprocess.Popen(command, cwd=self.folder, stdout=subprocess.PIPE, stderr=log, text=True)
        with running(process):
            assert process.stdout is not None
            started = process.stdout.readline()
            assert '"grpc"' in started, started + self.log.read_text()
            self.node_url = json.loads(started)["grpc"]
            yield

    @contextmanager
    def nginx(self, servers: str) -> Iterator[None]:
        """Runs these blocks with the test's addresses and files. nginx inherits the sockets, so it needs no wait."""
        for example, actual in (
            ("listen 443", f"listen {self.front}"),
            ("127.0.0.1:4180", self.sign_on),
            ("node-1.example:7400", self.node_url.partition("//")[2]),
            ("/etc/nginx", str(self.folder)),
        ):
            servers = servers.replace(example, actual)
        folders = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        # Under root, the worker would become another user, who cannot write to the folder.
        user = "user root;" if os.geteuid() == 0 else ""
        main = user + "daemon off; pid nginx.pid; error_log stderr error; events {}"
        file = self.folder / "nginx.conf"
        file.write_text(f"{main}\nhttp {{ access_log off; {folders}\n{servers}\n}}", encoding="latin-1")
        command = [shutil.which("nginx") or "/usr/sbin/nginx", "-p", str(self.folder), "-c", str(file)]
        numbers = [one.fileno() for one in self.sockets]
        for one in self.sockets:
            one.setblocking(False)
        checked = subprocess.run([*command, "-t"], capture_output=True, text=True)
        assert checked.returncode == 0, checked.stderr
        inherited = {"NGINX": "".join(f"{number};" for number in numbers)}
        with running(subprocess.Popen(command, env=inherited, pass_fds=numbers, text=True)):
            yield
