"""Makes the manual's screenshots from `andante demo --keep`, or saves pictures of all pages for a review."""

import argparse
import tempfile
from pathlib import Path

from harness import NARROW, PATIENCE_S, WIDE, Demo, chromium, crawl
from playwright.sync_api import Page

README_PICTURE = Path(__file__).resolve().parents[2] / "src/docs/console.png"


def save_all(page: Page, console: str, folder: Path) -> None:
    # Only a form leads to the preview, so it comes first.
    for path in crawl(page, f"{console}/operations/preview?kind=maintain&node=1"):
        name = path.strip("/").replace("/", "-")
        for width, size in (("wide", WIDE), ("narrow", NARROW)):
            page.set_viewport_size(size)
            for scheme in ("light", "dark"):
                page.emulate_media(color_scheme=scheme)
                page.screenshot(path=folder / f"{name}-{width}-{scheme}.png", full_page=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program andante")
    parser.add_argument("--all", type=Path, metavar="FOLDER", help="save every page here instead")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, chromium() as browser:
        demo = Demo(args.program, folder, "--nodes=3" if args.all else "--nodes=1")
        try:
            console, page = demo.wait_for_console(), browser.new_page(viewport=WIDE)
            if args.all:
                save_all(page, console, args.all)
            else:
                # Which of the demo's campaigns keep up with their plans depends on the machine's load.
                page.set_default_timeout(PATIENCE_S * 1000)
                page.goto(f"{console}/campaigns?order=-streams")
                page.locator("tbody tr:has(.badge.ok) a").first.click()
                page.locator("#projection").wait_for()
                page.mouse.move(0, 0)
                page.screenshot(path=README_PICTURE)
                page.goto(f"{console}/owner?name=copper-kettle-records")
                page.screenshot(path=README_PICTURE.with_name("overview.png"))
        finally:
            demo.stop()


if __name__ == "__main__":
    main()
