//! `ExplainCampaign` names the reason for each kind of poor delivery, wherever the traffic and the question arrive.

use std::time::Duration;

use andante_api::v1::{
    self, CheckResult, DeliveryCondition as Condition, OutcomeKind, campaign_service_client::CampaignServiceClient,
};
use andante_base::settings::Settings;
use andante_testkit::{
    served::{spec, why},
    slates,
    trio::{NODES, Trio, WAIT_MAX, request},
};
use tonic::Code;

/// A campaign and the ranker that sends its traffic.
#[derive(Clone)]
struct Case {
    spec: v1::CampaignSpec,
    /// It is `None` if the ranker sends nothing.
    request: Option<v1::BuildSlateRequest>,
    /// Whether the ranker has a model of its own, which never follows a score.
    ignores_scores: bool,
    /// The ranker's report for each placement, and whether it is the last one.
    report: (OutcomeKind, bool),
}

impl Case {
    /// A budget that no test can deliver, and a ranker whose one listener streams every placement.
    fn new(name: &str) -> Self {
        Self {
            spec: v1::CampaignSpec { budget_micros: 1_000_000_000_000, frequency_cap: Some(0), ..spec(name) },
            request: Some(request(name)),
            ignores_scores: false,
            report: (OutcomeKind::Stream, true),
        }
    }

    fn request(&mut self) -> &mut v1::BuildSlateRequest {
        self.request.as_mut().expect("the ranker sends requests")
    }

    async fn play(&self, trio: &Trio, node: usize) {
        let (router, Some(request)) = (trio.node(node).router(), &self.request) else { return };
        let slate = if self.ignores_scores {
            slates::finish(trio.node(node), request, &Vec::from_iter(0..request.slate_length)).await
        } else {
            slates::build(trio.node(node), request).await
        };
        let (kind, last) = self.report;
        let stream_ms = if kind == OutcomeKind::Stream { 60_000 } else { 1_000 };
        for v1::Placement { token, .. } in slate.placements().cloned() {
            let events = vec![v1::OutcomeEvent { token, kind: kind.into(), stream_ms, last, new_listener: false }];
            router.report(&v1::ReportRequest { events, ..Default::default() }, trio.deadline()).await;
        }
    }
}

type Change = fn(&mut Case);

const CASES: [(&str, Condition, Change); 16] = [
    ("little-traffic", Condition::EnoughTraffic, |_| {}),
    ("paused", Condition::Active, |_| {}),
    ("scheduled", Condition::InFlight, |case| case.spec.start_ms = case.spec.end_ms - 60_000),
    ("exhausted", Condition::BudgetLeft, |case| case.spec.budget_micros = case.spec.price_micros),
    ("wrong-ids", Condition::TracksRequested, |case| case.request = None),
    ("other-market", Condition::Markets, |case| case.spec.markets = vec!["SE".into()]),
    ("other-surface", Condition::Surfaces, |case| case.spec.surfaces = vec!["mix".into()]),
    ("floor", Condition::RelevanceFloor, |case| case.spec.relevance_floor = 5.0),
    ("relative-floor", Condition::RelevanceFloor, |case| case.spec.relative_floor = 2.0),
    ("disliked", Condition::TrackQuality, |case| case.report = (OutcomeKind::Skip, true)),
    ("capped", Condition::FrequencyCap, |case| case.spec.frequency_cap = Some(1)),
    ("cheap", Condition::Price, |case| {
        case.spec.track_ids = vec!["track-little-traffic".into()];
        (case.spec.price_micros, case.request) = (1, None);
    }),
    ("weak", Condition::PromotedShare, |case| {
        case.spec.boost_cap = 0.01;
        // A slate of two has room for one promoted track.
        let request = case.request();
        request.slate_length = 2;
        request.track_ids.push("track-little-traffic".into());
        request.relevances.push(0.999);
    }),
    ("ignored", Condition::OffersClaimed, |case| case.ignores_scores = true),
    ("unused", Condition::PlacementsBill, |case| case.report = (OutcomeKind::NotUsed, false)),
    ("stranded", Condition::MoneyFree, |case| {
        (case.spec.budget_micros, case.report) = (case.spec.price_micros, (OutcomeKind::Skip, false));
    }),
];

#[tokio::test(start_paused = true)]
async fn each_reason_for_poor_delivery_is_named_first() {
    let trio = Trio::with(1, Settings { promoted_share: 0.9, ..Settings::default() }).await;
    slates::remove_cost_limit(trio.node(0)).await;
    let leader = trio.leader("any").expect("the cluster has formed");
    let api = trio.serve((leader + 1) % NODES).await;
    let mut client = CampaignServiceClient::new(api.channel.clone());
    let mut cases = Vec::new();
    for (name, expected, change) in CASES {
        let mut case = Case::new(name);
        change(&mut case);
        let create = v1::CreateCampaignRequest { request_id: name.into(), spec: Some(case.spec.clone()) };
        client.create_campaign(create).await.expect("creates");
        cases.push((case, expected));
    }
    client.pause_campaign(v1::PauseCampaignRequest { name: "paused".into(), ..Default::default() }).await.unwrap();
    let explain =
        async |name: &str| client.clone().explain_campaign(v1::ExplainCampaignRequest { name: name.into() }).await;

    // All reasons must be named in the same round, so that none is named only in passing. The disliked track takes
    // longest, because its first plays must become a small share of its candidates.
    let began = tokio::time::Instant::now();
    let explained = loop {
        for _ in 0..10 {
            futures::future::join_all(cases.iter().map(|(case, _)| case.play(&trio, (leader + 2) % NODES))).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let all = futures::future::join_all(cases.iter().map(|(case, _)| explain(&case.spec.name))).await;
        let all: Vec<_> = all.into_iter().map(|reply| reply.expect("explains").into_inner()).collect();
        let wrong = cases.iter().zip(&all).find(|((_, expected), reply)| reply.blocked_by() != *expected);
        let Some(((case, _), reply)) = wrong else { break all };
        let named: Vec<_> = all.iter().map(v1::ExplainCampaignResponse::blocked_by).collect();
        assert!(began.elapsed() < 3 * WAIT_MAX, "{named:?}, of which {} is wrong: {reply:#?}", case.spec.name);
    };
    for ((case, expected), reply) in cases.iter().zip(&explained) {
        let first = reply.checks.iter().find(|check| check.result() != CheckResult::Passes).expect("one blocks");
        assert_eq!((first.condition(), first.result()), (*expected, CheckResult::Blocks), "{}", case.spec.name);
        assert!(!first.finding.is_empty() && !first.advice.is_empty(), "{first:?}");
        assert!((reply.settled_micros..=reply.budget_micros).contains(&reply.projected_micros));
        let is_behind = reply.planned_micros >= 2 * (reply.settled_micros + case.spec.price_micros);
        assert!(!is_behind || !reply.explanation.is_empty(), "{}", case.spec.name);
    }
    let [track] = &explained[9].tracks[..] else { panic!("{:?}", explained[9].tracks) };
    assert!(track.held_back && track.skip_share == 1.0 && track.quality < 1.0, "{track:?}");
    assert!(explained[0].projected_micros < explained[0].budget_micros / 10);
    let projected = [0, 1, 2].map(|case| explained[case].projection.as_ref().map(|projection| projection.known));
    assert!(matches!(projected, [Some(true), None, Some(_)]), "running, paused and scheduled: {projected:?}");
    assert_eq!(why(explain("nobody").await).0, Code::NotFound);
}
