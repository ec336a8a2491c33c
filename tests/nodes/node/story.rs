//! Follows whole flights, and compares at every step all that the API says about each campaign.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use andante_api::v1::{self, CheckResult, DeliveryCondition as Condition, OutcomeKind};
use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_campaign::day::{DAY_MS, HOUR_MS};
use andante_client::{Client, ClientConfig};
use andante_testkit::{
    served::{Served, Setup, spec},
    slates,
};
use andante_virtual_time::caller_env;
use tokio::time::{Instant, sleep};

use super::fixture::MovedClock;

/// The hours of traffic before the flights, and those of the flights.
const BEFORE: u64 = 10;
const FLIGHT: u64 = 72;
/// The requests in each hour for each campaign's track. Every placement is streamed.
const REQUESTS: u64 = 4;
const PRICE_MICROS: u64 = 10_000;
/// A leader judges its campaigns at least once in this time.
const ROUND: Duration = Duration::from_secs(13);

/// Each campaign with the plays of its budget. A track has 288 requests in the flight, but that of `sparse` has only 24.
const CAMPAIGNS: [(&str, u64); 8] = [
    ("easy", 100),
    ("sparse", 100),
    ("paused", 200),
    ("capped", 100),
    ("abroad", 100),
    ("opted", 100),
    ("logged", 100),
    ("blocked", 100),
];

struct Service {
    served: Served,
    /// It has the label's token.
    client: Client,
    clock: Arc<MovedClock>,
    /// The plays of the campaign `logged`, which are reported only once a day.
    log: Vec<v1::OutcomeEvent>,
    /// The placements of each paid campaign in each hour.
    placements: BTreeMap<(String, u64), u64>,
}

impl Service {
    async fn start() -> Self {
        let clock = Arc::new(MovedClock::default());
        let served = Served::start_as(Setup { clock: clock.clone(), auth: true, ..Setup::default() }).await;
        let connect = |token: &str| {
            let config =
                ClientConfig { token: Some(token.trim().to_owned()), ..ClientConfig::new([served.grpc.to_string()]) };
            Client::connect(caller_env(), config).expect("a client")
        };
        let operator =
            connect(&std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there"));
        let roles = vec![v1::Role::Campaign.into()];
        let token =
            v1::CreateTokenRequest { name: "label".into(), roles, owners: vec!["label".into()], ..Default::default() };
        let client = connect(&operator.create_token(token).await.expect("creates").token);
        let terms = v1::OwnerTerms {
            max_opt_in_tracks: Some(10),
            hold_ms: Some(spec("any").hold_ms),
            credit_limit_micros: Some(-1),
            ..Default::default()
        };
        let terms = v1::SetTermsRequest { owner: "label".into(), terms: Some(terms), ..Default::default() };
        operator.set_terms(terms).await.expect("sets");
        let mut tracks = Vec::new();
        for (name, _) in CAMPAIGNS {
            tracks.push(v1::TrackUpdate {
                track_id: format!("track-{name}"),
                owner: Some("label".into()),
                ..Default::default()
            });
        }
        operator.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("registers");
        Self { served, client, clock, log: Vec::new(), placements: BTreeMap::new() }
    }

    async fn pass(&self, ms: u64) {
        self.clock.pass(ms);
        let node = &self.served.node;
        node.confirm_clock(node.wall_ms()).await.expect("confirms");
    }

    async fn report(&self, events: Vec<v1::OutcomeEvent>) {
        let report = v1::ReportRequest { events, ..Default::default() };
        self.served.node.router().report(&report, Instant::now() + ROUND).await;
    }

    async fn play_hour(&mut self, hour: u64) {
        for number in 0..REQUESTS {
            self.pass(HOUR_MS / REQUESTS - ROUND.as_millis() as u64 / REQUESTS).await;
            for (name, _) in CAMPAIGNS {
                if name == "sparse" && (number > 0 || !hour.is_multiple_of(3)) {
                    continue;
                }
                let slate = slates::build(&self.served.node, &slates::request(&[&format!("track-{name}")])).await;
                let Some(placement) = slate.placements().next() else { continue };
                *self.placements.entry((placement.campaign.clone(), hour)).or_default() += 1;
                let play = v1::OutcomeEvent {
                    token: placement.token.clone(),
                    kind: OutcomeKind::Stream.into(),
                    stream_ms: 60_000,
                    last: true,
                    new_listener: false,
                };
                if name == "logged" {
                    self.log.push(play);
                } else {
                    self.report(vec![play]).await;
                }
            }
        }
        if hour % 24 == 23 {
            let log = std::mem::take(&mut self.log);
            self.report(log).await;
        }
        sleep(ROUND).await;
    }

    async fn book(&self) {
        let start_ms = self.served.node.now_ms();
        for (name, plays) in CAMPAIGNS {
            let mut spec = v1::CampaignSpec {
                start_ms,
                end_ms: start_ms + 3 * DAY_MS + HOUR_MS,
                budget_micros: plays * PRICE_MICROS,
                price_micros: PRICE_MICROS,
                ..spec(name)
            };
            match name {
                // The flight touches four days.
                "capped" => spec.daily_cap_micros = 21 * PRICE_MICROS,
                "abroad" => spec.markets = vec!["JP".into()],
                _ => {}
            }
            let request = v1::CreateCampaignRequest { request_id: name.into(), spec: Some(spec) };
            self.client.create_campaign(request).await.expect("creates");
        }
    }

    async fn opt_in(&self, track: &str) {
        let planned = v1::PlannedOptIn { owner: "label".into(), ..Default::default() };
        let review = self.client.forecast_opt_in(planned, Arc::from([track.to_owned()])).await.expect("forecasts");
        let warnings = review.gaps.unwrap_or_default().warnings.join(" ");
        assert!(warnings.contains("campaigns also promote 1 of these tracks"), "{warnings}");
        let action = v1::SelectionAction::Add.into();
        let change = v1::SelectionChange { owner: "label".into(), action, ..Default::default() };
        let tracks = Arc::from([v1::OptInTrack { track: track.into(), ..Default::default() }]);
        self.client.change_selection(change, tracks).await.expect("opts in");
    }

    async fn block(&self, track: &str) {
        let track_id = track.into();
        let block = v1::BlockTrackRequest { track_id, reason: "disputed".into(), owner: "label".into(), force: false };
        self.client.block_track(block).await.expect("blocks");
    }

    async fn is_listed(&self, name: &str) -> bool {
        let request = v1::ListCampaignsRequest { needs_attention: true, ..Default::default() };
        let listed = self.client.list_campaigns(request).await.expect("lists").campaigns;
        listed.iter().any(|campaign| campaign.spec.as_ref().is_some_and(|spec| spec.name == name))
    }

    /// Returns why a campaign needs attention and what is advised, after it has compared all statements about it.
    async fn story(&self, name: &str, hour: u64) -> String {
        let was_listed = self.is_listed(name).await;
        let request = v1::ExplainCampaignRequest { name: name.into() };
        let explained = self.client.explain_campaign(request).await.expect("explains");
        let campaign = self.client.get_campaign(name).await.expect("reads");
        let story = campaign.attention.as_ref().map_or_else(String::new, |it| format!("{} {}", it.reason, it.advice));
        let seen = format!("{name} in hour {hour}: {story:?}, {:?}, {:?}", campaign.explanation, explained.projection);
        assert_eq!(self.is_listed(name).await, !story.is_empty(), "{seen}");
        assert_eq!(campaign.explanation, explained.explanation, "{seen}");

        // The owner's terms allow no higher caps and no other hold time.
        let mut advice = story.clone();
        for check in &explained.checks {
            advice += &check.advice;
        }
        for forbidden in ["raise the boost cap", "raise the frequency cap", "the hold time"] {
            assert!(!advice.to_lowercase().contains(forbidden), "{seen}: {advice}");
        }

        let Some(projection) = explained.projection.as_ref().filter(|projection| projection.known) else {
            return story;
        };
        let share = explained.projected_micros as f64 / explained.budget_micros as f64;
        if story.is_empty() {
            assert!(share >= 0.9, "{seen}");
            assert!(!campaign.explanation.contains("too little traffic"), "{seen}");
            for check in explained.checks.iter().filter(|check| check.result() == CheckResult::Blocks) {
                let is_passing = [Condition::DailyCap, Condition::MoneyFree, Condition::BudgetLeft];
                assert!(is_passing.contains(&check.condition()), "{seen}: {check:?}");
            }
        } else if !story.starts_with("It cannot deliver") {
            assert!(share < 0.95 && story.contains(&format!("{:.0} %", 100.0 * share)), "{seen}");
            assert!(
                !projection.basis.contains("as fast as") && !campaign.explanation.contains("catching up"),
                "{seen}"
            );
        }
        // The list does not wait for somebody to open the page. Only a borderline case may have changed meanwhile.
        assert!(was_listed != story.is_empty() || (0.85..0.97).contains(&share), "{seen}");
        story
    }
}

#[tokio::test(start_paused = true)]
async fn all_statements_about_a_campaign_agree_and_name_the_real_cause() {
    let mut service = Service::start().await;
    for hour in 0..BEFORE {
        service.play_hour(hour).await;
    }
    service.book().await;
    let mut stories = BTreeMap::new();
    for hour in 0..FLIGHT {
        let client = &service.client;
        let paused = || "paused".to_owned();
        match hour {
            6 => {
                _ = client
                    .pause_campaign(v1::PauseCampaignRequest { name: paused(), ..Default::default() })
                    .await
                    .unwrap()
            }
            20 => service.opt_in("track-opted").await,
            30 => service.block("track-blocked").await,
            46 => {
                _ = client
                    .resume_campaign(v1::ResumeCampaignRequest { name: paused(), ..Default::default() })
                    .await
                    .unwrap()
            }
            _ => {}
        }
        service.play_hour(hour).await;
        for (name, _) in CAMPAIGNS {
            stories.insert((name, hour), service.story(name, hour).await);
        }
    }

    for (name, hours, words) in [
        ("easy", 0..FLIGHT, ""),
        ("logged", 0..FLIGHT, ""),
        ("opted", 0..20, ""),
        ("sparse", 24..FLIGHT, "too little traffic for its budget"),
        ("paused", 47..FLIGHT, "the time in which it was paused. Set a later last day"),
        ("capped", 0..FLIGHT, "daily cap"),
        ("abroad", 0..FLIGHT, "in other markets. Add markets"),
        ("opted", 30..FLIGHT, "its tracks are opted in"),
        ("blocked", 30..FLIGHT, "The block is the owner's own"),
    ] {
        for hour in hours {
            let story = &stories[&(name, hour)];
            assert!(story.contains(words) && story.is_empty() == words.is_empty(), "{name} in hour {hour}: {story}");
        }
    }

    // The opt-in moves the track for free, so the campaign that paid for it before gets nothing.
    let placed = |hours: std::ops::Range<u64>| -> u64 {
        hours.filter_map(|hour| service.placements.get(&("opted".to_owned(), hour))).sum()
    };
    assert!(placed(0..20) >= 15 && placed(24..FLIGHT) == 0, "{:?}", service.placements);
    let spec =
        Some(v1::CampaignSpec { track_ids: vec!["track-opted".into()], price_micros: PRICE_MICROS, ..spec("another") });
    let spec = spec.map(|spec| v1::CampaignSpec { end_ms: service.served.node.now_ms() + DAY_MS, ..spec });
    let request = v1::ForecastCampaignsRequest { spec, ..Default::default() };
    let forecast =
        service.client.forecast_campaigns(Arc::from([request])).await.expect("forecasts").forecasts.remove(0);
    let warnings = forecast.gaps.unwrap_or_default().warnings.join(" ");
    assert!(warnings.contains("has also opted in 1 of these tracks"), "{warnings}");
    assert!(forecast.explanation.starts_with("The owner's opt-in already gives"), "{}", forecast.explanation);
}

#[tokio::test(start_paused = true)]
async fn a_block_or_an_opt_in_of_some_tracks_or_hours_is_named_during_the_flight_and_after_it() {
    const HOURS: u64 = 24;
    let mut service = Service::start().await;
    for hour in 0..BEFORE {
        service.play_hour(hour).await;
    }
    // Each track has 96 requests in the flight, so every budget would be delivered.
    let own_block = "its owner's block of its tracks. The block is the owner's own. Remove it";
    let campaigns = [
        ("half-blocked", &["track-easy", "track-paused"][..], 150, own_block),
        ("unblocked", &["track-blocked"], 80, "the time in which its tracks were blocked or did not come up"),
        (
            "partly-opted",
            &["track-opted", "track-capped", "track-abroad"],
            240,
            "Withdraw these tracks from the opt-in",
        ),
    ];
    let start_ms = service.served.node.now_ms();
    for (name, tracks, plays, _) in campaigns {
        let spec = v1::CampaignSpec {
            track_ids: tracks.iter().map(|track| (*track).to_owned()).collect(),
            start_ms,
            end_ms: start_ms + HOURS * HOUR_MS,
            budget_micros: plays * PRICE_MICROS,
            price_micros: PRICE_MICROS,
            ..spec(name)
        };
        let request = v1::CreateCampaignRequest { request_id: name.into(), spec: Some(spec) };
        service.client.create_campaign(request).await.expect("creates");
    }
    service.opt_in("track-opted").await;
    for hour in 0..=HOURS {
        if hour == 1 {
            service.block("track-paused").await;
            service.block("track-blocked").await;
        }
        if hour == 15 {
            let request = v1::UnblockTrackRequest { track_id: "track-blocked".into(), owner: "label".into() };
            service.client.unblock_track(request).await.expect("unblocks");
        }
        service.play_hour(hour).await;
        if (17..HOURS - 1).contains(&hour) {
            for (name, _, _, words) in campaigns {
                let story = service.story(name, hour).await;
                assert!(story.contains(words), "{name} in hour {hour}: {story}");
            }
        }
    }
    for (name, _, _, words) in campaigns {
        let request = v1::ExplainCampaignRequest { name: name.into() };
        let shortfall = service.client.explain_campaign(request).await.expect("explains").shortfall.expect("is short");
        let story = format!("{} {}", shortfall.reason, shortfall.advice);
        assert!(story.contains(words), "{name} after its flight: {story}");
    }
}
