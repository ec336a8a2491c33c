"""The client in application servers and behind proxies, with a real node. `PROGRAM` names the program `andante`."""

import http.client
import os
import re
import socket
import subprocess
import sys
import unittest
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from play_logs import PATIENCE_S, Cluster, Processes, until

PLAYS = 5
FIRST_PORT = int(os.environ["PORT"])

HOOK = """
def post_worker_init(worker):
    import applications
    applications.connect()
"""
ENDS_ITS_LOOP = """
import asyncio, os, sys
from andante import *
async def main():
    outcomes = AsyncOutcomeBatcher(AsyncClient(os.environ["NODES"]), BatcherConfig(batch_events=2, max_age_s=3600))
    for token in sys.argv[1:]:
        await outcomes.send(last_report(bytes.fromhex(token), 187000))
        await asyncio.sleep(0)
asyncio.run(main())
"""
ENDS_OTHERWISE = """
import asyncio, atexit, multiprocessing, os, sys
from andante import *
event, config = last_report(bytes.fromhex(sys.argv[2]), 187000), BatcherConfig(max_age_s=3600)
def batcher():
    return OutcomeBatcher(Client(os.environ["NODES"]), config)
async def main():
    await AsyncOutcomeBatcher(AsyncClient(os.environ["NODES"]), config).send(event)
match sys.argv[1]:
    case "later hook":
        atexit.register(lambda: outcomes.send(event))
        outcomes = batcher()
    case "child":
        multiprocessing.get_context("fork").Process(target=lambda: batcher().send(event)).start()
    case "stopped loop":
        asyncio.new_event_loop().run_until_complete(main())
"""
INHERITS_ITS_CLIENT = """
import os, unittest
from andante import *
client = Client(os.environ["NODES"])
if os.fork() == 0:
    unittest.TestCase().assertRaisesRegex(RuntimeError, "Client was created before a fork", OutcomeBatcher, client)
    os._exit(0)
assert os.wait()[1] == 0
"""
KEEPS_NO_THREAD = """
import os, socket, threading
from andante import Client
silent = socket.create_server(("127.0.0.1", 0))
node = os.environ["NODES"]
addresses = [f"127.0.0.1:{silent.getsockname()[1]}", node, node.replace("127.0.0.1", "[::ffff:127.0.0.1]")]
with Client(addresses) as client:
    for _ in range(5):
        client.get_campaign("track-0", deadline_s=60)
        assert threading.enumerate() == [threading.main_thread()], threading.enumerate()
        if os.fork() == 0:
            os._exit(0)
        assert os.wait()[1] == 0
"""
TRACED = """
import os
from opentelemetry.instrumentation.grpc import GrpcInstrumentorClient
GrpcInstrumentorClient().instrument()
from andante import Client
with Client(os.environ["NODES"]) as client:
    updates = client.watch_pacing("track-0", deadline_s=60)
    next(updates)
    updates.close()
    client.create_feed_reader("traced", deadline_s=60)
    assert list(client.read_feed("traced"))
"""


class Servers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.processes = Processes()
        cls.addClassCleanup(cls.processes.close)
        cls.folder = Path(cls.processes.enter_context(TemporaryDirectory()))
        cls.cluster = Cluster(cls.processes, Path(os.environ["PROGRAM"]), cls.folder, 1, 1, FIRST_PORT)
        cls.variables = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        cls.variables.update(NODES=cls.cluster.addresses, HOME=str(cls.folder), PYTHONDONTWRITEBYTECODE="1")

    def billed(self):
        return self.cluster.client.get_campaign("track-0", deadline_s=60).ledger.billed

    def write(self, name, text):
        (self.folder / name).write_text(text)
        return self.folder / name

    def serve(self, command, **variables):
        """Starts a server on a listening socket, whose descriptor replaces `{FD}`. Returns it and its port."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            words = [str(word).replace("{FD}", str(listener.fileno())) for word in command]
            options = {"env": self.variables | variables, "pass_fds": [listener.fileno()]}
            server = self.processes.start([sys.executable, "-m", *words, "--log-level=warning"], **options)
            self.addCleanup(stop, server)
            return server, listener.getsockname()[1]

    def gunicorn(self, *options, app="connected_wsgi()", **variables):
        patience = f"--timeout={PATIENCE_S}"
        return self.serve(["gunicorn", "--bind=fd://{FD}", patience, *options, f"applications:{app}"], **variables)

    def assert_bills_every_play(self, server, port):
        before = self.billed()
        plays = []
        until("placements", lambda: plays.append(int(get(port))) or sum(plays) >= PLAYS, 0)
        stop(server)
        self.assertEqual(self.billed() - before, sum(plays))

    def run_program(self, text, *arguments):
        subprocess.run([sys.executable, "-c", text, *arguments], env=self.variables, timeout=PATIENCE_S, check=True)

    def test_recycled_workers_send_their_events_when_they_end(self):
        self.assert_bills_every_play(*self.gunicorn("--max-requests=3"))

    def test_a_preloaded_application_bills_if_its_workers_connect(self):
        hook = self.write("hook.py", HOOK)
        self.assert_bills_every_play(*self.gunicorn("--preload", f"--config={hook}", app="wsgi"))

    def test_a_preloaded_batcher_says_what_to_change(self):
        _, port = self.gunicorn("--preload", app="connected_reporter()")
        self.assertRegex(get(port), "before a fork.*post_worker_init")

    def test_gevent_workers_bill(self):
        self.assert_bills_every_play(*self.gunicorn("--worker-class=gevent"))

    def test_uvicorn_bills(self):
        self.assert_bills_every_play(*self.serve(["uvicorn", "--fd={FD}", "applications:asgi"]))

    def test_an_event_loop_sends_its_events_when_it_ends(self):
        before = self.billed()
        self.run_program(ENDS_ITS_LOOP, *(token.hex() for token in self.cluster.place(PLAYS)))
        self.assertEqual(self.billed() - before, PLAYS)

    def test_other_normal_ends_send_their_events_too(self):
        ends = ["later hook", "child", "stopped loop"]
        for end, token in zip(ends, self.cluster.place(len(ends)), strict=True):
            before = self.billed()
            self.run_program(ENDS_OTHERWISE, end, token.hex())
            self.assertEqual(self.billed() - before, 1, end)

    def test_a_new_batcher_refuses_a_client_from_before_the_fork(self):
        self.run_program(INHERITS_ITS_CLIENT)

    def test_an_open_client_keeps_no_thread_that_could_crash_a_child_or_occupy_the_pool_of_gevent(self) -> None:
        self.run_program(KEEPS_NO_THREAD)

    def test_streams_work_with_the_instrumentation_of_opentelemetry(self):
        self.run_program(TRACED)

    def test_plays_bill_through_haproxy(self):
        port = FIRST_PORT + 3
        lines = ["listen andante", "mode http", f"bind 127.0.0.1:{port} proto h2"]
        lines.append(f"server node {self.cluster.addresses} proto h2")
        self.processes.start(["haproxy", "-q", "-db", "-f", self.write("haproxy.cfg", "\n".join(lines) + "\n")])
        until("HAProxy", lambda: listens(port))
        self.assert_bills_every_play(*self.gunicorn(NODES=f"127.0.0.1:{port}"))

    def test_the_name_decides_whether_plays_go_through_an_http_proxy(self):
        port = FIRST_PORT + 4
        log = self.folder / "proxy.log"
        settings = self.write("proxy.conf", f'Listen 127.0.0.1\nPort {port}\nLogFile "{log}"\nLogLevel Connect\n')
        self.processes.start(["tinyproxy", "-d", "-c", settings])
        until("the proxy", lambda: listens(port))
        # The client takes this short form of 127.0.0.1 for a name, but it needs no name server.
        name = f"127.1:{FIRST_PORT}"
        addresses = [f"[::ffff:127.0.0.1]:{FIRST_PORT}", f"[::ffff:7f00:1]:{FIRST_PORT}"]
        resolver = self.write("names.py", f"import andante\nandante.channels.look_up = lambda name: {addresses}")
        variables = {"NODES": name, "https_proxy": f"http://127.0.0.1:{port}", "GRPC_DNS_RESOLVER": "native"}
        for exempt, expected in [(".svc,127.1", set()), (".svc", {name})]:
            self.assert_bills_every_play(*self.gunicorn(f"--config={resolver}", no_proxy=exempt, **variables))
            self.assertEqual(set(re.findall(r"CONNECT (\S+) HTTP", log.read_text())), expected)


def get(port):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()


def stop(server):
    server.terminate()
    server.wait(PATIENCE_S)


def listens(port):
    with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False
