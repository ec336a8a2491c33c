//! Finished slates on a serve-only node with the recommended frequency cap, beside the same without a cap.

use std::time::Duration;

use andante_api::v1::CampaignSpec;
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::bench::Mix;
use tokio::runtime::Runtime;

use super::{
    Args,
    figures::Row,
    scores::{AWAKE_AFTER, HOUR_MS, Scored, connect, recommended, requests, start_cluster},
};

const FREQUENCY_CAP: u32 = 3;

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let mut cluster = start_cluster(3);
    let server = cluster.add();
    cluster.members[server].args.push("--serve-only".into());
    cluster.restart(server);
    let capped = Mix { name: "capped".into(), ..recommended() };
    let end_ms = SystemClock::default().now_ms() + HOUR_MS;
    let specs = capped.specs(end_ms).into_iter().map(|spec| CampaignSpec { frequency_cap: FREQUENCY_CAP, ..spec });
    let all = runtime.block_on(Scored::with_specs(&cluster, specs.chain(recommended().specs(end_ms)).collect()))?;
    let node = Scored { builds_slates: true, channels: connect(&cluster.addresses()[server..])?, ..all };
    let sides = [requests(&capped), requests(&recommended())];
    for requests in &sides {
        runtime.block_on(node.measure(requests, args.clients, AWAKE_AFTER))?;
    }
    let measure = |requests| {
        let figure =
            runtime.block_on(node.measure(requests, args.clients, Duration::from_secs(args.seconds.into())))?;
        runtime.block_on(node.check(requests)).map(|()| figure)
    };
    let mut row = Row::new("a serve-only node with a frequency cap beside none, a finished slate".to_owned());
    for _ in 0..args.rounds {
        row.add(measure(&sides[0])?, measure(&sides[1])?);
    }
    Ok(vec![row])
}
