"""Compares forecasts with what live nodes deliver later. The exit code is 1 if a figure misses its target.

  campaigns  Three nodes serve a recommender. After a while, a sheet of campaigns is forecast and booked. Half of them
             want far more than they can get, and the others want 80 % of their largest deliverable budget.
  opt-in     In place of the sheet, a quarter of the catalogue is forecast and opted in. It needs `--limit`.
  cpu        Two single nodes get the same requests with 500 candidates. One of them does not count for forecasts.

The first two modes need `--listens`, as `allocation.py` does. A forecast is about time, so the machine must keep up
with `--rate`. Install `./src/client/python`, numpy and scipy with pip, then run this file.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from urllib.request import urlopen

import grpc
import numpy as np
from allocation import PATIENCE_S, Service, each, run_measurement, set_limit, show
from nodes import BATCHES, cluster
from numpy.typing import NDArray
from recommender import SLATE_LENGTH, Recommender

from andante import AsyncClient, AsyncOutcomeBatcher
from andante.v1.campaign_pb2 import (
    CampaignSpec,
    ExplainCampaignRequest,
    ImportCampaignsRequest,
    ListCampaignsRequest,
)
from andante.v1.campaign_pb2_grpc import CampaignServiceStub
from andante.v1.forecast_pb2 import (
    Forecast,
    ForecastCampaignsRequest,
    ForecastLimit,
    ForecastOptInRequest,
    PlannedOptIn,
)
from andante.v1.forecast_pb2_grpc import ForecastServiceStub
from andante.v1.score_pb2 import BuildSlateRequest
from andante.v1.score_pb2_grpc import SlateServiceStub

PRICE_MICROS = 20_000
# The campaigns that run from the start, and those of each half of the sheet. All have popular tracks.
EARLIER, HALF, POPULAR_TRACKS = 10, 20, 600
TRACK_COUNTS, BOOST_CAPS = (2, 4, 8, 12), (1.0, 1.0, 0.5, 0.25)
# The sheet is forecast and booked this long before its flight.
LEAD_S = 8
# Slates that wait for an allowance must not hold up the traffic.
IN_FLIGHT = 64
CPU_CANDIDATES, CPU_PROMOTED, CPU_CATALOGUE = 500, 20, 1_000_000


class Run:
    """The times of one measurement, and the calls that it makes beside the traffic."""

    def __init__(self, channel: grpc.aio.Channel, client: AsyncClient, args: argparse.Namespace) -> None:
        self.forecasts, self.campaigns = (
            ForecastServiceStub(channel),
            CampaignServiceStub(channel),
        )
        self.client, self.args = client, args
        self.start_s = time.time() + args.history
        self.end_s = self.start_s + args.flight

    async def until(self, moment_s: float) -> None:
        await asyncio.sleep(moment_s - time.time())

    def spec(self, name: str, tracks: list[int], start_s: float) -> CampaignSpec:
        return CampaignSpec(
            name=name,
            owner="label",
            track_ids=[f"t{track}" for track in tracks],
            start_ms=round(1_000 * start_s),
            end_ms=round(1_000 * self.end_s),
            price_micros=PRICE_MICROS,
        )

    async def book(self, specs: list[CampaignSpec]) -> None:
        result = await self.campaigns.ImportCampaigns(ImportCampaignsRequest(spec=spec) for spec in specs)
        assert not result.failed, result

    async def forecast(self, specs: list[CampaignSpec]) -> list[Forecast]:
        answer = await self.forecasts.ForecastCampaigns(ForecastCampaignsRequest(spec=spec) for spec in specs)
        assert not answer.basis.missing_nodes, answer.basis
        return list(answer.forecasts)

    async def billed(self) -> dict[str, int]:
        """Waits for the last outcomes, and returns the plays of each campaign."""
        await self.until(self.end_s + 4 * BATCHES.max_age_s)
        page = await self.campaigns.ListCampaigns(ListCampaignsRequest(page_size=1_000, with_opt_ins=True))
        return {campaign.spec.name: campaign.ledger.billed for campaign in page.campaigns}

    async def project(self, specs: list[CampaignSpec], part: float) -> NDArray:
        """Returns each campaign's projected plays at this part of the flight, and those of a straight line."""
        await self.until(self.start_s + part * self.args.flight)
        rows, moments = np.zeros((len(specs), 2)), np.zeros(len(specs))

        async def explain(at: int) -> None:
            before_s = time.time()
            request = ExplainCampaignRequest(name=specs[at].name)
            explained = await self.campaigns.ExplainCampaign(request, timeout=PATIENCE_S)
            moments[at] = ((before_s + time.time()) / 2 - self.start_s) / self.args.flight
            rows[at] = explained.projected_micros, min(explained.settled_micros / moments[at], explained.budget_micros)

        await each(len(specs), explain, at_once=8)
        figure = f"{moments.min():.2f} to {moments.max():.2f}"
        show("parts of the flight at which the projections were read", figure, moments.max() < part + 0.1)
        return rows / PRICE_MICROS


async def milliseconds(call: Callable[[], Awaitable[object]], times: int) -> float:
    lengths = []
    for _ in range(times):
        start = time.monotonic()
        await call()
        lengths.append(1_000 * (time.monotonic() - start))
    return float(np.median(lengths))


async def campaigns(run: Run, tracks: list[int], chance: random.Random) -> None:
    specs = []
    for number in range(2 * HALF):
        own = [tracks.pop() for _ in range(chance.choice(TRACK_COUNTS))]
        specs.append(run.spec(f"{'short' if number < HALF else 'safe'}-{number}", own, run.start_s))
        specs[-1].boost_cap = chance.choice(BOOST_CAPS)
        specs[-1].frequency_cap = run.args.frequency_cap
    await run.until(run.start_s - LEAD_S)
    for number, (spec, most) in enumerate(zip(specs, await run.forecast(specs), strict=True)):
        plays = 4 * most.high_plays if number < HALF else round(0.8 * most.deliverable_plays)
        spec.budget_micros = max(plays, 1) * PRICE_MICROS
    forecasts = await run.forecast(specs)
    await run.book(specs)
    show(
        "time between the booking and the flight",
        f"{run.start_s - time.time():.1f} s",
        time.time() < run.start_s,
    )
    projections = {name: await run.project(specs, part) for name, part in [("a quarter", 0.25), ("half", 0.5)]}
    billed = await run.billed()

    plays = np.array([billed[spec.name] for spec in specs])
    low, expected, high, goals = np.array(
        [[f.low_plays, f.expected_plays, f.high_plays, f.goal_plays] for f in forecasts]
    ).T
    for spec, forecast, got in zip(specs, forecasts, plays, strict=True) if run.args.verbose else []:
        interval = f"{forecast.low_plays} to {forecast.high_plays}"
        limit = ForecastLimit.Name(forecast.limit).removeprefix("FORECAST_LIMIT_")
        title = f"{spec.name}: {len(spec.track_ids)} tracks, cap {spec.boost_cap}, goal {forecast.goal_plays}"
        show(
            title,
            f"{got} plays against {forecast.expected_plays} ({interval}), {limit}",
        )
    is_short = np.arange(len(specs)) < HALF
    large = is_short & (plays >= 200)
    errors = expected[large] / plays[large] - 1
    error = np.median(abs(errors)) if large.any() else np.inf
    show(
        f"median error of {large.sum()} limited campaigns with 200 plays or more",
        f"{error:.1%}",
        error <= 0.15,
    )
    show(
        "forecast of all limited campaigns against their plays",
        f"{expected[is_short].sum() / plays[is_short].sum():.2f}",
    )
    show(
        "their intervals that hold",
        f"{((low <= plays) & (plays <= high))[is_short].sum()} of {HALF}",
    )
    # A campaign that can get next to nothing has one play as its budget.
    delivered = (plays / goals)[~is_short & (goals > 1)]
    figure = f"{(delivered >= 0.95).sum()} of {len(delivered)}, the lowest at {delivered.min():.0%}"
    show(
        "campaigns at 80 % of the largest budget that deliver 95 %",
        figure,
        (delivered >= 0.95).mean() >= 0.9,
    )
    for name, rows in projections.items():
        errors = abs(rows / plays.clip(1)[:, None] - 1)
        for title, chosen in [("all", np.ones_like(is_short)), ("limited", is_short)]:
            projected, line = errors[chosen].mean(0)
            # With steady traffic and prompt reports, a straight line is as good as any projection, and chance decides
            # which one is closer. `projection.py` has late reports, and there the projection must be better.
            worse = errors[chosen, 0] - errors[chosen, 1]
            is_no_worse = worse.mean() <= 3 * worse.std(ddof=1) / np.sqrt(len(worse))
            figure = f"{projected:.1%} against {line:.1%} of a straight line"
            show(f"mean error of the projection at {name}, {title} campaigns", figure, is_no_worse)

    large_campaign = run.spec("large", list(range(500)), time.time())
    large_campaign.end_ms += 30 * 86_400_000
    large_campaign.budget_micros = 1_000_000 * PRICE_MICROS
    length = await milliseconds(lambda: run.forecast([large_campaign]), 5)
    show("time for a forecast of 500 tracks", f"{length:.0f} ms", length <= 200)


async def opt_in(run: Run, tracks: list[int]) -> None:
    def forecast(chosen: list[int]) -> Awaitable:
        planned = PlannedOptIn(owner="label", period_ms=round(1_000 * run.args.flight))
        parts = [[f"t{track}" for track in chosen[at : at + 10_000]] for at in range(0, len(chosen), 10_000)]
        messages = [
            ForecastOptInRequest(opt_in=planned),
            *(ForecastOptInRequest(track_ids=part) for part in parts),
        ]
        return run.forecasts.ForecastOptIn(iter(messages))

    await run.until(run.start_s - LEAD_S)
    answer = await forecast(tracks)
    await run.until(run.start_s)
    await run.client.change_selection("add", {f"t{track}": f"a{track // 20}" for track in tracks}, owner="label")
    plays = sum(plays for name, plays in (await run.billed()).items() if not name.startswith("earlier"))
    figure = f"{plays} against {answer.expected_plays} ({answer.low_plays} to {answer.high_plays})"
    show(
        "plays of the opt-in against the forecast",
        figure,
        abs(answer.expected_plays / max(plays, 1) - 1) <= 0.15,
    )
    show("forecast lift", f"{answer.lift:.0%}")
    length = await milliseconds(lambda: forecast(list(range(100_000))), 1)
    show("time for a forecast of 100,000 tracks", f"{length:.0f} ms", length <= 5_000)


async def serve(args: argparse.Namespace) -> None:
    recommender = Recommender(args.listens, args.model, np.random.default_rng(args.seed))
    requests, chance = (
        recommender.requests(round(args.rate * (args.history + args.flight))),
        random.Random(args.seed),
    )
    tracks = chance.sample(range(POPULAR_TRACKS), POPULAR_TRACKS)
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(cluster(args.program, args.port))
        set_limit(args.program, addresses[0], args.limit)
        clients = [await stack.enter_async_context(AsyncClient([address])) for address in addresses]
        service = Service(
            clients,
            await stack.enter_async_context(AsyncOutcomeBatcher(clients[0], BATCHES)),
        )
        run = Run(
            await stack.enter_async_context(grpc.aio.insecure_channel(addresses[0])),
            clients[0],
            args,
        )
        earlier = [run.spec(f"earlier-{n}", [tracks.pop() for _ in range(5)], time.time()) for n in range(EARLIER)]
        for spec in earlier:
            spec.budget_micros = len(requests.items) // 80 * PRICE_MICROS
        await run.book(earlier)
        costs: list[float] = []

        async def play(row: int) -> None:
            slate = await service.play(requests, row, "radio")
            if run.start_s <= time.time() < run.end_s:
                costs.append(slate.listener_cost)

        async def traffic() -> None:
            await each(len(requests.items), play, args.rate, IN_FLIGHT)
            share = len(costs) / (args.rate * args.flight)
            show("requests during the flight against the rate", f"{share:.2f}", abs(share - 1) < 0.05)
            quarters = " ".join(f"{one.mean():.2%}" for one in np.array_split(costs, 4))
            show("listener cost in each quarter of it", quarters)

        quarter = list(range(1, recommender.item_count, 4))
        await asyncio.gather(
            traffic(),
            opt_in(run, quarter) if args.mode == "opt-in" else campaigns(run, tracks, chance),
        )
    counts = service.counts
    show("promotions that got a token", f"{counts['placed']} of {counts['placed'] + counts['refused']}")
    show(
        "failed requests",
        f"{counts['failed']} of {counts['requests']}",
        counts["failed"] <= counts["requests"] / 200,
    )


async def cpu(args: argparse.Namespace) -> None:
    chance, ports = np.random.default_rng(args.seed), [args.port, args.port + 3]
    popularity = np.cumsum(np.arange(1, CPU_CATALOGUE + 1) ** -0.8)
    promoted, count = (
        [f"promoted-{number}" for number in range(CPU_PROMOTED)],
        round(args.rate * args.flight / 2),
    )

    def cpu_micros() -> NDArray:
        pages = [urlopen(f"http://127.0.0.1:{port + 1}/metrics").read().decode() for port in ports]
        return np.array([float(page.split("\nandante_process_cpu_micros_total ")[1].split()[0]) for page in pages])

    async def build(number: int) -> None:
        others = np.searchsorted(popularity, chance.random(CPU_CANDIDATES - CPU_PROMOTED) * popularity[-1])
        request = BuildSlateRequest(listener_id=f"u{number}", surface="radio", market="SE", slate_length=SLATE_LENGTH)
        request.track_ids.extend([f"track-{track:016}" for track in others.tolist()] + promoted)
        # Every candidate is within reach of the highest boost, so none is left out of the counts.
        request.relevances.extend(chance.uniform(0.2, 1, CPU_CANDIDATES).tolist())
        for client in clients if number % 2 else clients[::-1]:
            await client.call(lambda channel: SlateServiceStub(channel).BuildSlate, request, PATIENCE_S)

    with ExitStack() as nodes:
        off = [] if args.baseline else ["--set=settings.forecast_rows=0"]
        (without,) = nodes.enter_context(cluster(args.baseline or args.program, ports[0], 1, off))
        (counting,) = nodes.enter_context(cluster(args.program, ports[1], 1))
        async with AsyncClient([without]) as first, AsyncClient([counting]) as second:
            clients = [first, second]
            for client, address in zip(clients, [without, counting], strict=True):
                async with grpc.aio.insecure_channel(address) as channel:
                    run = Run(channel, client, args)
                    specs = [run.spec(name, [], time.time()) for name in promoted]
                    for spec in specs:
                        spec.track_ids.append(spec.name)
                        spec.budget_micros = count * PRICE_MICROS
                    await run.book(specs)
            for title in ["first half", "second half"]:
                before = cpu_micros()
                seconds = await each(count, build, args.rate)
                micros = (cpu_micros() - before) / count
                figure = f"{micros[0]:.0f} and {micros[1]:.0f} us at {count / seconds:.0f} requests a second"
                show(f"{title}: CPU time of a score without and with the counts", figure)
    show(
        "CPU time of a score with the counts",
        f"{micros[1] / micros[0]:.3f}",
        micros[1] <= 1.05 * micros[0],
    )


def main() -> int:
    def program(path: str) -> Path:
        return Path(path).resolve()

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=program, help="the path of the program `andante`")
    parser.add_argument("mode", nargs="?", choices=["campaigns", "opt-in", "cpu"], default="campaigns")
    parser.add_argument(
        "--listens",
        type=Path,
        help="a file with rows of a listener, an item and its plays",
    )
    parser.add_argument("--model", choices=["als", "knn"], default="als", help="default: als")
    parser.add_argument(
        "--limit",
        type=float,
        default=0,
        help="on listener cost, such as 0.01 (default: none)",
    )
    parser.add_argument(
        "--history",
        type=float,
        default=55,
        help="the seconds before the flight (default: 55)",
    )
    parser.add_argument(
        "--flight",
        type=float,
        default=70,
        help="its seconds, or those of the mode cpu (default: 70)",
    )
    parser.add_argument(
        "--rate",
        type=float,
        help="the requests a second (default: 120, and 1000 in the mode cpu)",
    )
    parser.add_argument(
        "--baseline",
        type=program,
        help="the mode cpu compares with this program instead",
    )
    parser.add_argument(
        "--port",
        type=int,
        default=27_400,
        help="the first of nine free ports (default: 27400)",
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=1,
        help="the seed of the traffic and the campaigns (default: 1)",
    )
    parser.add_argument("--frequency-cap", type=int, default=0, help="of each campaign in the sheet (default: none)")
    parser.add_argument("--verbose", action="store_true", help="also print each campaign")
    args = parser.parse_args()
    args.rate = args.rate or (1_000 if args.mode == "cpu" else 120)
    if args.mode != "cpu" and args.listens is None:
        parser.error(f"the mode {args.mode} needs --listens")
    if args.mode == "opt-in" and not args.limit:
        parser.error("the mode opt-in needs --limit")
    return run_measurement(cpu(args) if args.mode == "cpu" else serve(args))


if __name__ == "__main__":
    sys.exit(main())
