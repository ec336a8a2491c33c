//! Finished slates on a serve-only node without the listeners' histories, beside the same with them.

use std::{sync::Arc, time::Duration};

use andante_api::v1::BuildSlateRequest;
use tokio::runtime::Runtime;

use super::{
    Args,
    figures::Row,
    scores::{AWAKE_AFTER, REQUESTS, Scored, connect, recommended, requests, start_cluster},
};

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let without: Arc<[BuildSlateRequest]> = (0..REQUESTS).map(|number| recommended().request(number)).collect();
    // A node holds allowances of capped campaigns once it gets histories, so each kind of request has its own cluster.
    let mut sides = Vec::new();
    for requests in [without, requests(&recommended(), REQUESTS)] {
        let mut cluster = start_cluster(3);
        let server = cluster.add();
        cluster.members[server].args.push("--serve-only".into());
        cluster.restart(server);
        let all = runtime.block_on(Scored::with_campaigns(&cluster, &recommended()))?;
        let node = Scored { channels: connect(&cluster.addresses()[server..])?, ..all };
        runtime.block_on(node.measure(&requests, args.clients, AWAKE_AFTER))?;
        sides.push((node, requests, cluster));
    }
    let mut row = Row::new("a serve-only node, a finished slate without a history beside one with it");
    for _ in 0..args.rounds {
        let mut figures = Vec::new();
        for (node, requests, _) in &sides {
            figures.push(runtime.block_on(node.measure(
                requests,
                args.clients,
                Duration::from_secs(args.seconds.into()),
            ))?);
            runtime.block_on(node.check(requests))?;
        }
        row.add(figures[0], figures[1]);
    }
    Ok(vec![row])
}
