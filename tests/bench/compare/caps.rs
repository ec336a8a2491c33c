//! Finished slates on a serve-only node with the recommended frequency cap, beside the same without a cap.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{BuildSlateRequest, CampaignSpec, PromotionHistory};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::bench::Mix;
use tokio::runtime::Runtime;

use super::{
    Args,
    figures::Row,
    scores::{AWAKE_AFTER, FREQUENCY_CAP, HOUR_MS, Scored, connect, recommended, requests, start_cluster},
};

/// The promotions in each history. They are all within the cap's window, and all of different campaigns.
const HISTORY_ENTRIES: usize = 30;

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let mut cluster = start_cluster(3);
    let server = cluster.add();
    cluster.members[server].args.push("--serve-only".into());
    cluster.restart(server);
    let capped = Mix { name: "capped".into(), ..recommended() };
    let end_ms = SystemClock::default().now_ms() + HOUR_MS;
    let specs =
        capped.specs(end_ms).into_iter().map(|spec| CampaignSpec { frequency_cap: Some(FREQUENCY_CAP), ..spec });
    let free = recommended().specs(end_ms).into_iter().map(|spec| CampaignSpec { frequency_cap: Some(0), ..spec });
    let all = runtime.block_on(Scored::with_specs(&cluster, specs.chain(free).collect()))?;
    let node = Scored { channels: connect(&cluster.addresses()[server..])?, ..all };
    let measure = |requests: &Arc<[BuildSlateRequest]>| {
        let figure =
            runtime.block_on(node.measure(requests, args.clients, Duration::from_secs(args.seconds.into())))?;
        runtime.block_on(node.check(requests)).map(|()| figure)
    };
    let uncapped = requests(&recommended());
    let mut rows = Vec::new();
    // A node holds allowances of capped campaigns once it gets histories, so the requests without one go first.
    for (name, capped) in [("without a history", requests(&capped)), ("with a history", with_histories(&capped))] {
        for requests in [&capped, &uncapped] {
            runtime.block_on(node.measure(requests, args.clients, AWAKE_AFTER))?;
        }
        let mut row = Row::new(format!("a serve-only node with a frequency cap beside none, a finished slate {name}"));
        for _ in 0..args.rounds {
            row.add(measure(&capped)?, measure(&uncapped)?);
        }
        rows.push(row);
    }
    Ok(rows)
}

fn with_histories(mix: &Mix) -> Arc<[BuildSlateRequest]> {
    let names: Vec<String> = mix.specs(0).into_iter().map(|spec| spec.name).collect();
    let time_ms = SystemClock::default().now_ms() - HOUR_MS;
    let with_history = |(number, request): (usize, &BuildSlateRequest)| {
        let campaigns = (0..HISTORY_ENTRIES).map(|at| names[(number + 7 * at) % names.len()].clone()).collect();
        let history = PromotionHistory { campaigns, times_ms: vec![time_ms; HISTORY_ENTRIES], keeps_measured: true };
        BuildSlateRequest { history: Some(history), ..request.clone() }
    };
    requests(mix).iter().enumerate().map(with_history).collect()
}
