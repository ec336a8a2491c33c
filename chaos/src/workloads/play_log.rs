//! Reports the play log again after a loss, and lets the [ledger](crate::ledger) judge the answers and the books.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OutcomeStatus};

use super::{
    caller::{Caller, Checked},
    campaigns::{TIME_ZONE, has_late_window, is_permanent},
    reports::{RETRY_MS, long_stream},
    scarce,
};
use crate::{
    clock::true_now_ms,
    ledger::{Answer, Books, Fate, Terms},
    plan::Plan,
    world::client::{Client, FLIGHT_MS, Stage},
};

const BATCH_EVENTS: usize = 200;
const DEADLINE: Duration = Duration::from_secs(5);

/// What the ledger must know about a campaign. A permanent one is purged only if an outage outlasts its flight.
pub fn terms(plan: &Plan, name: &str) -> Terms {
    let is_scarce = scarce::names().iter().any(|scarce| scarce == name);
    let has_window = is_scarce || is_permanent(name) && has_late_window(name);
    let outlasts_flights = plan.disaster.is_some_and(|disaster| disaster.outage_ms >= FLIGHT_MS);
    Terms {
        late_window_ms: if has_window { plan.load.late_window_ms } else { 0 },
        may_be_removed: !is_permanent(name) || outlasts_flights,
    }
}

/// The task of the first client after `majority-lost`. The other workloads go on meanwhile.
pub(super) async fn report_after_recovery(client: Arc<Client>) {
    if client.position > 0 || !client.plan.has("majority-lost") {
        return;
    }
    client.until(Stage::Healed).await;
    if !client.monitor.ledger.lock().has_loss() {
        return;
    }
    let work = async {
        let under_way = client.begin();
        report_again(&client).await?;
        client.until(Stage::Quiet).await;
        // New allowances exist by now, and no old token may match one of them.
        report_again(&client).await?;
        drop(under_way);
        client.until(Stage::Finished).await;
        audit(&Caller::new(&client)).await
    };
    client.judge("told", work.await);
    mark_fates(&client);
    client.monitor.markers.hit("play-log-reported-after-recovery");
    client.count("play log");
}

/// Reports the whole play log.
pub(super) async fn report_again(client: &Client) -> Checked {
    let tokens = client.monitor.ledger.lock().play_log();
    for batch in tokens.chunks(BATCH_EVENTS) {
        report(client, batch.to_vec()).await?;
    }
    Ok(())
}

/// Reports a stream for each token, until all answers are final. The time limits of the run bound the attempts.
pub(super) async fn report(client: &Client, mut tokens: Vec<Vec<u8>>) -> Checked {
    while !tokens.is_empty() {
        let mut request = v1::ReportRequest::default();
        for token in &tokens {
            client.monitor.ledger.lock().reporting(token);
            request.events.push(long_stream(token));
        }
        if let Ok(reply) = client.call(DEADLINE, &request).await {
            let mut unanswered = Vec::new();
            for (token, result) in tokens.into_iter().zip(&reply.results) {
                client.monitor.ledger.lock().answered(&token, Answer::from(result), true_now_ms())?;
                if matches!(result.status(), OutcomeStatus::Unknown | OutcomeStatus::Unavailable) {
                    unanswered.push(token);
                }
            }
            tokens = unanswered;
        }
        if !tokens.is_empty() {
            client.pause(RETRY_MS).await;
        }
    }
    Ok(())
}

/// Compares the cluster's books with the ledger. No report may be under way.
pub(super) async fn audit(caller: &Caller<'_>) -> Checked {
    let group_by = vec![v1::ReportDimension::Campaign.into()];
    let rows = caller.get(&v1::GetReportRequest { group_by, ..Default::default() }).await?.rows;
    let mut books = Books { rows, campaigns: Vec::new(), zone_behind_ms: TIME_ZONE.1 };
    let mut request = v1::ListCampaignsRequest { with_opt_ins: true, ..Default::default() };
    loop {
        let page = caller.get(&request).await?;
        books.campaigns.extend(page.campaigns);
        if page.next_page_token.is_empty() {
            return caller.client.monitor.ledger.lock().audit(&books);
        }
        request.page_token = page.next_page_token;
    }
}

/// Marks what has become of the lost cluster's plays.
pub(super) fn mark_fates(client: &Client) {
    let tally = client.monitor.ledger.lock().tally();
    client.monitor.line(client.true_ms(), &format!("after the loss: {tally}"));
    for (fate, marker) in [
        (Fate::Recovered, "lost-play-billed-again"),
        (Fate::Billed, "unreported-play-billed-after-loss"),
        (Fate::BilledLate, "late-play-billed-after-loss"),
        (Fate::LostAllowance, "lost-allowance-named"),
        (Fate::LostCampaign, "play-of-lost-campaign"),
        (Fate::LateAndRefused, "lost-late-play-refused"),
    ] {
        for _ in 0..tally.of(fate) {
            client.monitor.markers.hit(marker);
        }
    }
}
