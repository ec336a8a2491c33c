//! What a booking and the list of owners cost a node with few or very many accounts.

use std::time::Instant;

use andante_api::v1::{self, CampaignSpec, OwnerTerms};
use andante_client::{Client, ClientConfig};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Column, end_ms, figures::Meter, memory_bytes, one_node, pids};

const CALLS_AT_ONCE: usize = 32;
/// One owner in so many is suspended.
const SUSPENDED_PART: usize = 10;
const BOOKINGS: usize = 1_000;
/// The owners that make these bookings.
const BOOKING_OWNERS: usize = 50;
/// The list is read again until it has had this many owners, because CPU time is counted coarsely.
const LISTED_MIN: usize = 200_000;
const PAGE_SIZE: u32 = 1_000;

fn name(number: usize) -> String {
    format!("owner-{number:07}")
}

/// Returns the numbers of all owners and of the suspended ones.
async fn list(client: &Client) -> anyhow::Result<(usize, usize)> {
    let mut request = v1::ListOwnersRequest { page_size: PAGE_SIZE, ..Default::default() };
    let mut counts = (0, 0);
    loop {
        let page = client.list_owners(request.clone()).await?;
        counts = (counts.0 + page.owners.len(), counts.1 + page.owners.iter().filter(|owner| owner.suspended).count());
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(counts);
        }
    }
}

pub(crate) async fn measure(size: usize) -> anyhow::Result<Column> {
    let cluster = one_node();
    let client = Client::production(ClientConfig::new(cluster.addresses()))?;
    let set_up = async |number: usize| {
        let terms = Some(OwnerTerms { credit_limit_micros: Some(1 << 40), ..OwnerTerms::default() });
        client.set_terms(v1::SetTermsRequest { owner: name(number), terms, ..Default::default() }).await.map(drop)
    };
    let begun = Instant::now();
    stream::iter(0..size).map(set_up).buffer_unordered(CALLS_AT_ONCE).try_collect::<()>().await?;
    let set_up_s = begun.elapsed().as_secs_f64();
    let begun = Instant::now();
    for number in size - size / SUSPENDED_PART..size {
        let request =
            v1::SetSuspensionRequest { owner: name(number), suspended: true, reason: "invoice overdue".into() };
        client.set_suspension(request).await?;
    }
    let suspending_s = begun.elapsed().as_secs_f64();

    let lists = LISTED_MIN.div_ceil(size);
    let meter = Meter::start(&pids(&cluster));
    for _ in 0..lists {
        let counts = list(&client).await?;
        ensure!(counts == (size, size / SUSPENDED_PART), "the list has these owners and suspensions: {counts:?}");
    }
    let listing = meter.stop(lists);

    let logged = || cluster.members[0].metric("andante_log_written_bytes_total").context("the node has no such metric");
    let logged_before = logged()?;
    let meter = Meter::start(&pids(&cluster));
    for number in 0..BOOKINGS {
        let spec = CampaignSpec {
            name: format!("campaign-{number}"),
            owner: name(number % BOOKING_OWNERS),
            track_ids: vec![format!("track-{number}")],
            end_ms: end_ms(),
            budget_micros: 100_000_000,
            price_micros: 20_000,
            ..CampaignSpec::default()
        };
        client.create_campaign(v1::CreateCampaignRequest { request_id: spec.name.clone(), spec: Some(spec) }).await?;
    }
    let booking = meter.stop(BOOKINGS);
    let booking_bytes = (logged()? - logged_before) / BOOKINGS as f64;
    Ok(vec![
        ("setting all credit limits", format!("{set_up_s:.1} s")),
        ("suspending a tenth of the owners", format!("{suspending_s:.1} s")),
        ("CPU time of a booking", format!("{:.0} µs", booking.cpu_micros)),
        ("bytes of a booking in the log", format!("{booking_bytes:.0}")),
        ("CPU time of listing all owners", format!("{:.1} ms", listing.cpu_micros / 1e3)),
        ("memory", format!("{} MB", memory_bytes(&cluster, "VmRSS")? >> 20)),
    ])
}
