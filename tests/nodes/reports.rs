//! Reports, daily caps, goals in plays and blocked tracks on running nodes.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use andante_api::v1::{self, DecisionReason, OutcomeStatus, ReportDimension as By};
use andante_client::{Client, ClientConfig};
use andante_cluster::env::Clock;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, spec},
    slates,
    trio::{NODES, Trio, slate_request, streamed},
};
use andante_virtual_time::{VirtualClock, caller_env, wait_a_moment};
use tokio::time::Instant;

/// The end of 28 March 2027 in Stockholm, which is a day of 23 hours.
const MIDNIGHT_MS: u64 = 1_806_271_200_000;
const HOUR_MS: u64 = 3_600_000;

/// A clock that only the test moves. Its monotonic time jumps with it, so that the node trusts it.
#[derive(Debug, Default)]
struct Moved {
    ahead_ms: AtomicU64,
    base: VirtualClock,
}

impl Clock for Moved {
    fn now_ms(&self) -> u64 {
        MIDNIGHT_MS - HOUR_MS + self.monotonic_micros() / 1_000
    }

    fn monotonic_micros(&self) -> u64 {
        self.base.monotonic_micros() + self.ahead_ms.load(Ordering::Relaxed) * 1_000
    }
}

fn client(served: &Served) -> Client {
    Client::connect(caller_env(), ClientConfig::new([served.grpc.to_string()])).expect("a client")
}

async fn bill(served: &Served, track: &str) -> v1::Placement {
    let placement = served.place(track).await;
    let results = served.outcome().report(streamed(&placement.token)).await.expect("reports").into_inner().results;
    assert_eq!((results[0].status(), results[0].billed_micros), (OutcomeStatus::Billed, placement.price_micros));
    placement
}

/// The rows with deliveries, each as its groups, its money and its plays for a goal.
async fn rows(served: &Served, by: &[By], period: &str) -> Vec<(String, u64, u64)> {
    let group_by = by.iter().map(|by| i32::from(*by)).collect();
    let request = v1::GetReportRequest { group_by, period: period.into(), ..Default::default() };
    let report = client(served).get_report(request).await.expect("reports");
    let row = |row: v1::ReportRow| {
        let figures = row.figures.unwrap_or_default();
        let groups = [row.owner, row.campaign, row.key].into_iter().filter(|group| !group.is_empty());
        (groups.collect::<Vec<_>>().join(" "), figures.spent_micros, figures.goal_plays)
    };
    report.rows.into_iter().map(row).filter(|(_, micros, plays)| micros + plays > 0).collect()
}

#[tokio::test(start_paused = true)]
async fn reports_keep_money_with_the_owner_who_spent_it_and_plays_out_of_it() {
    let served = Served::start().await;
    let client = client(&served);
    let row = |groups: &str, micros, plays| (groups.to_owned(), micros, plays);
    served.create(spec("a")).await;
    let goal = v1::CampaignSpec { goal_plays: 100_000, budget_micros: 0, price_micros: 0, ..spec("b") };
    served.create(goal).await;
    bill(&served, "track-a").await;
    assert_eq!(bill(&served, "track-b").await.price_micros, 0);
    let update_mask = Some(prost_types::FieldMask { paths: vec!["owner".into()] });
    let sold = Some(v1::CampaignSpec { owner: "buyer".into(), ..spec("a") });
    client
        .update_campaign(v1::UpdateCampaignRequest { spec: sold, update_mask, ..Default::default() })
        .await
        .expect("updates");
    for _ in 0..2 {
        bill(&served, "track-a").await;
    }
    client
        .delete_campaign(v1::DeleteCampaignRequest { name: "a".into(), ..Default::default() })
        .await
        .expect("deletes");

    let expected = [row("buyer a", 2_000, 0), row("label a", 1_000, 0), row("label b", 0, 1)];
    assert_eq!(rows(&served, &[By::Owner, By::Campaign], "yesterday..today").await, expected);
    assert_eq!(rows(&served, &[By::Track], "").await, [row("track-a", 3_000, 0), row("track-b", 0, 1)]);
    assert_eq!(rows(&served, &[By::Surface], "").await, [row("radio", 3_000, 1)]);
    assert_eq!(rows(&served, &[By::Market], "").await, [row("SE", 3_000, 1)]);
    assert_eq!(rows(&served, &[By::Hour], "").await.iter().map(|row| row.1).sum::<u64>(), 3_000);
    assert_eq!(rows(&served, &[], "2020").await, []);
    let ledger = client.get_campaign("b").await.expect("is there").ledger.expect("a ledger");
    assert_eq!((ledger.billed, ledger.settled_micros, ledger.open_micros), (1, 0, 0));
    for (period, is_final) in [("today", false), ("2020-02-03", true), ("2020-02", false)] {
        let report = client.get_report(v1::GetReportRequest { period: period.into(), ..Default::default() }).await;
        assert_eq!(report.expect("reports").summary.expect("a summary").is_final, is_final, "{period}");
    }
    drop(client);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_campaign_stops_at_its_daily_cap_and_continues_after_its_own_midnight() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let time_zone = "Europe/Stockholm".to_owned();
    let end_ms = MIDNIGHT_MS + 100 * HOUR_MS;
    // Pacing does not delay the only play of a day.
    served.create(v1::CampaignSpec { daily_cap_micros: 1_000, time_zone, end_ms, ..spec("a") }).await;
    let explained = async || client(&served).explain_campaign(v1::ExplainCampaignRequest { name: "a".into() }).await;
    bill(&served, "track-a").await;
    let explained = explained().await.expect("explains");
    assert_eq!(explained.blocked_by(), v1::DeliveryCondition::DailyCap);
    let cap = explained.checks.iter().find(|check| check.condition == explained.blocked_by).expect("it is listed");
    assert!(cap.finding.contains("pays for 0 plays") && cap.finding.contains("allows only 5 of the"), "{cap:?}");
    assert!(cap.advice.starts_with("Raise the daily cap to at least "), "{cap:?}");
    for _ in 0..50 {
        assert_eq!(slates::placements(&served.node, &slates::request(&["track-a"])).await, []);
    }
    clock.ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    bill(&served, "track-a").await;
    let expected = ["2027-03-28", "2027-03-29"].map(|day| (day.to_owned(), 1_000, 0));
    assert_eq!(rows(&served, &[By::Day], "2027-03").await, expected);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_blocked_track_gets_no_offer_on_any_node_until_the_block_is_lifted() {
    let trio = Trio::start(1).await;
    let api = trio.serve(0).await;
    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client");
    let create = async |name: &str| {
        let eager = v1::CampaignSpec { track_ids: vec!["track-a".into()], budget_micros: 1 << 40, ..spec(name) };
        client
            .create_campaign(v1::CreateCampaignRequest { request_id: name.into(), spec: Some(eager) })
            .await
            .expect("creates")
    };
    // Scores on a node until the reply passes a test.
    let until = async |node: usize, test: fn(&v1::GetScoresResponse) -> bool| {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reply = slates::scores(trio.node(node), &slate_request("a")).await;
            if test(&reply) {
                return reply;
            }
            assert!(Instant::now() < deadline, "{reply:?}");
            wait_a_moment().await;
        }
    };
    create("a").await;
    until(1, |reply| reply.scores[5] > 0.0).await;
    client
        .block_track(v1::BlockTrackRequest {
            track_id: "track-a".into(),
            reason: "dispute".into(),
            ..Default::default()
        })
        .await
        .expect("blocks");
    let proposed = slates::finish(trio.node(0), &slate_request("a"), &[0, 1, 2, 3, 5]).await;
    assert!(proposed.tracks.iter().map(|track| track.candidate).eq(0..5), "{proposed:?}");
    assert!(create("later").await.warnings.iter().any(|warning| warning.contains("dispute")));
    for node in 0..NODES {
        let reply = until(node, |reply| {
            reply.decisions.iter().filter(|d| d.reason() == DecisionReason::TrackBlocked).count() == 2
        })
        .await;
        assert!(reply.scores == [0.0; 6], "{reply:?}");
    }
    client
        .unblock_track(v1::UnblockTrackRequest { track_id: "track-a".into(), owner: String::new() })
        .await
        .expect("unblocks");
    for node in 0..NODES {
        until(node, |reply| reply.scores[5] > 0.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn totals_over_all_time_say_when_old_histories_may_have_expired() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = client(&served);
    let settings = Some(v1::ClusterSettings { currency: "EUR".into(), ..Default::default() });
    let update_mask = Some(prost_types::FieldMask { paths: vec!["currency".into()] });
    let request = v1::UpdateClusterSettingsRequest { settings, update_mask, ..Default::default() };
    client.update_cluster_settings(request).await.expect("sets");
    let charge =
        v1::BookAdjustmentRequest { id: "a".into(), owner: "label".into(), amount_micros: 4, reason: "r".into() };
    client.book_adjustment(charge).await.expect("books");
    let summary = async |owner: &str, period: &str| {
        let request = v1::GetReportRequest { owner: owner.into(), period: period.into(), ..Default::default() };
        client.get_report(request).await.expect("reports").summary.expect("a summary")
    };

    clock.ahead_ms.store(60 * 24 * HOUR_MS, Ordering::Relaxed);
    assert!(summary("", "2027-03").await.is_final, "reading a final statement closes its month");
    assert!(!summary("", "").await.may_be_incomplete);

    clock.ahead_ms.store(600 * 24 * HOUR_MS, Ordering::Relaxed);
    for (owner, period, is_flagged) in
        [("", "", true), ("label", "", true), ("newer", "", false), ("", "2027-03", false)]
    {
        assert_eq!(summary(owner, period).await.may_be_incomplete, is_flagged, "{owner} {period}");
    }
    drop(client);
    served.stop().await;
}
