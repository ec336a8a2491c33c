"""Starts Chromium and the demo, and finds the console's pages. The tests and the screenshots share this."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

from playwright.sync_api import Browser, Page, ViewportSize, sync_playwright

WIDE: ViewportSize = {"width": 1280, "height": 900}
NARROW: ViewportSize = {"width": 390, "height": 844}
# Most waits take milliseconds, but other tests share the machine.
PATIENCE_S = 180
DOWNLOADS = ["/owner/statement", "/owner/results/export", "/campaigns/export", "/owners/export"]

# With these flags, Chromium itself contacts no other host.
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
]


@contextmanager
def chromium() -> Iterator[Browser]:
    # The shell draws pages with the same engine as the browser, but spends no time on windows and toolbars.
    program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    if program is None:
        raise FileNotFoundError("neither chromium-headless-shell nor chromium is on the PATH")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program, args=FLAGS, timeout=PATIENCE_S * 1000)


class Demo:
    """`andante demo --keep`, which starts at once and keeps its data below `folder`."""

    def __init__(self, program: str, folder: str, *options: str) -> None:
        command = [program, "demo", "--keep", "--json", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, env={**os.environ, "TMPDIR": folder})
        self.printed: dict[str, str] = {}

    def wait_for_console(self) -> str:
        """Returns the console's address without its last slash, once the history has been played."""
        assert self.process.stdout is not None
        self.printed = json.loads(self.process.stdout.readline())
        return self.printed["console"].rstrip("/")

    def stop(self) -> int:
        """Presses Ctrl-C, and returns the exit code."""
        with self.process:
            self.process.send_signal(signal.SIGINT)
            return self.process.wait(PATIENCE_S)


def links(page: Page) -> list[str]:
    """The addresses to which a page links, without fragments."""
    found: list[str] = page.evaluate("[...document.querySelectorAll('a[href]')].map((link) => link.href)")
    return list(dict.fromkeys(url.partition("#")[0] for url in found))


def crawl(page: Page, start: str) -> Iterator[str]:
    """Opens one page for each path that links lead to from `start`, and yields that path. Downloads are left out."""
    waiting, seen = [start], {urlsplit(start).path, "/", *DOWNLOADS}
    while waiting:
        url = waiting.pop(0)
        page.goto(url)
        for link in links(page):
            target = urlsplit(link)
            if target.netloc == urlsplit(start).netloc and target.path not in seen and "format=json" not in link:
                seen.add(target.path)
                waiting.append(link)
        yield urlsplit(url).path
