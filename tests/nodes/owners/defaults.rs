//! What a new cluster does for campaigns and labels without any set-up.

use andante_api::{
    reason,
    v1::{self, CampaignSpec, OwnerTerms, Role},
};
use andante_base::rpc::Method;
use andante_testkit::served::{TIMEOUT, fields, spec, why};
use andante_virtual_time::wait_a_moment;
use tokio::time::Instant;

use super::{
    Caller,
    terms::{bare, guarded},
};

const DAY_MS: u64 = 86_400_000;

impl Caller<'_> {
    async fn campaign(&self, name: &str) -> v1::Campaign {
        let request = v1::GetCampaignRequest { name: name.into(), deleted: false };
        let read: v1::GetCampaignResponse = self.call(Method::GetCampaign, request).await.expect("reads");
        read.campaign.expect("is there")
    }

    async fn cap_of(&self, name: &str) -> (Option<u32>, u64) {
        let spec = self.campaign(name).await.spec.expect("has settings");
        (spec.frequency_cap, spec.frequency_window_ms)
    }

    async fn restrict_labels(&self, restrict_labels: bool) {
        let request = v1::UpdateClusterSettingsRequest {
            settings: Some(v1::ClusterSettings { restrict_labels, ..Default::default() }),
            update_mask: Some(prost_types::FieldMask { paths: vec!["restrict_labels".into()] }),
            ..Default::default()
        };
        self.call::<_, ()>(Method::UpdateClusterSettings, request).await.expect("changes");
    }

    /// Whether an owner has terms of its own, and its credit limit.
    async fn standing(&self, owner: &str) -> (bool, Option<u64>) {
        let request = v1::GetOwnerRequest { owner: owner.into(), with_usage: false };
        let read: v1::GetOwnerResponse = self.call(Method::GetOwner, request).await.expect("reads");
        let owner = read.owner.expect("is there");
        (owner.own_terms.is_some(), owner.credit_limit_micros)
    }

    async fn register(&self, track: &str, owner: &str) {
        let tracks = vec![v1::TrackUpdate { track_id: track.into(), owner: Some(owner.into()), ..Default::default() }];
        self.call::<_, ()>(Method::PutTracks, v1::PutTracksRequest { tracks, dry_run: false }).await.expect("stores");
    }
}

fn payment(owner: &str, amount_micros: u64) -> v1::RecordPaymentRequest {
    v1::RecordPaymentRequest { owner: owner.into(), amount_micros, reference: "first".into(), corrects: false }
}

#[tokio::test(start_paused = true)]
async fn a_new_campaign_gets_a_frequency_cap_and_a_late_window_unless_it_says_none() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    operator.create(spec("created")).await;
    for _ in 0..2 {
        assert_eq!(
            operator
                .import(CampaignSpec { end_ms: spec("a").end_ms / DAY_MS * DAY_MS + 9 * DAY_MS, ..spec("imported") })
                .await,
            None
        );
    }
    for name in ["created", "imported"] {
        assert_eq!(operator.cap_of(name).await, (Some(3), DAY_MS), "{name}");
        assert_eq!(operator.campaign(name).await.spec.expect("has settings").late_window_ms, Some(7 * DAY_MS));
    }

    let free = CampaignSpec { frequency_cap: Some(0), ..spec("free") };
    operator.create(free.clone()).await;
    assert_eq!(operator.import(CampaignSpec { frequency_cap: None, ..free }).await, None);
    operator.update("budget_micros", bare("free", 200)).await.expect("raises");
    assert_eq!(operator.cap_of("free").await, (Some(0), 0), "only a new campaign gets the default");
    operator.update("frequency_cap", spec("created")).await.expect("removes");
    assert_eq!(operator.cap_of("created").await.0, Some(0));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_label_begins_with_terms_and_no_credit_and_staff_book_freely_for_others() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    assert_eq!(why(label.try_create(bare("a", 1)).await).1, reason::OWNER_LIMIT);
    assert_eq!(why(operator.try_create(spec("a")).await).1, reason::OWNER_LIMIT);
    operator.create(CampaignSpec { owner: "without-account".into(), ..spec("staff") }).await;

    operator.call::<_, ()>(Method::RecordPayment, payment("label", 5_000_000)).await.expect("records");
    for (field, wrong) in [
        ("spec.goal_plays", CampaignSpec { goal_plays: 1_000, ..bare("a", 0) }),
        ("spec.price_micros", CampaignSpec { price_micros: 1, ..bare("a", 1) }),
        ("spec.min_stream_ms", CampaignSpec { min_stream_ms: 2_000_000, ..bare("a", 1) }),
        ("spec.frequency_cap", CampaignSpec { frequency_cap: Some(0), ..bare("a", 1) }),
    ] {
        assert_eq!(fields(label.try_create(wrong).await), [field]);
    }
    label.try_create(bare("a", 5)).await.expect("is paid for");

    // A further token, and the removal of the terms, take nothing away and free the label of nothing.
    let request = v1::SetTermsRequest { owner: "label".into(), ..Default::default() };
    operator.call::<_, ()>(Method::SetTerms, request).await.expect("removes");
    assert_eq!(fields(label.try_create(CampaignSpec { price_micros: 1, ..bare("b", 1) }).await), ["spec.price_micros"]);
    assert_eq!(why(label.try_create(bare("b", 1)).await).1, reason::OWNER_LIMIT);
    operator.set_terms("label", OwnerTerms { credit_limit_micros: Some(-1), ..Default::default() }).await;
    let second = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    second.try_create(bare("b", 1_000_000)).await.expect("has no limit");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_label_that_makes_no_call_still_has_terms_and_a_credit_limit() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let remove_terms = async |owner: &str| {
        let request = v1::SetTermsRequest { owner: owner.into(), ..Default::default() };
        operator.call::<_, ()>(Method::SetTerms, request).await.expect("removes");
    };
    operator.restrict_labels(false).await;
    operator.with_token(Role::Campaign, &["older"]).await.expect("creates");
    assert_eq!(operator.standing("older").await, (false, None));
    operator.restrict_labels(true).await;
    assert_eq!(operator.standing("older").await, (true, Some(0)));
    remove_terms("older").await;
    assert_eq!(operator.standing("older").await, (true, Some(0)));

    operator.set_terms("", OwnerTerms { credit_limit_micros: Some(500), ..Default::default() }).await;
    operator.with_token(Role::Campaign, &["newer"]).await.expect("creates");
    assert_eq!(operator.standing("newer").await, (true, Some(500)));
    remove_terms("").await;
    assert_eq!(operator.standing("newer").await, (true, Some(0)));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_the_defaults_warns_of_each_label_that_can_book_without_limit() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let warnings = async |owner: &str| {
        let request = v1::CreateTokenRequest {
            name: "label".into(),
            roles: vec![Role::Campaign.into()],
            owners: vec![owner.into()],
            ..Default::default()
        };
        let created: v1::CreateTokenResponse = operator.call(Method::CreateToken, request).await.expect("creates");
        created.warnings.join("\n")
    };
    assert!(warnings("restricted").await.contains("a credit limit of 0"));
    operator.restrict_labels(false).await;
    assert!(warnings("bare").await.contains("no terms and no credit limit"));
    operator.set_terms("priced", OwnerTerms { min_price_micros: Some(20_000), ..Default::default() }).await;
    assert!(warnings("priced").await.contains("has no credit limit"));
    for (owner, limit_micros) in [("limited", 5_000_000), ("trusted", -1)] {
        operator.set_terms(owner, OwnerTerms { credit_limit_micros: Some(limit_micros), ..Default::default() }).await;
        assert_eq!(warnings(owner).await, "");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_label_never_promotes_a_track_that_the_register_gives_to_another_owner() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    operator.call::<_, ()>(Method::RecordPayment, payment("label", 5_000_000)).await.expect("records");
    operator.register("track-taken", "rival").await;
    assert_eq!(fields(label.try_create(bare("taken", 1)).await), ["spec.track_ids"]);
    label.try_create(bare("unknown", 1)).await.expect("the register lacks its track");
    let of_staff = CampaignSpec { owner: "house".into(), track_ids: vec!["track-unknown".into()], ..spec("house") };
    operator.create(of_staff).await;

    operator.register("track-unknown", "rival").await;
    let deadline = Instant::now() + TIMEOUT;
    while operator.campaign("unknown").await.barred_tracks.is_empty() {
        assert!(Instant::now() < deadline, "the track was not barred");
        wait_a_moment().await;
    }
    assert_eq!(operator.campaign("house").await.barred_tracks, []);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_whose_name_differs_from_a_known_one_only_in_case_is_refused() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let of = |owner: &str, name: &str| CampaignSpec { owner: owner.into(), ..spec(name) };
    operator.call::<_, ()>(Method::RecordPayment, payment("harbour", 1)).await.expect("records");
    operator.create(of("åland", "first")).await;
    for wrong in ["Harbour", "Åland"] {
        assert_eq!(fields(operator.try_create(of(wrong, "second")).await), ["spec.owner"]);
        assert_eq!(operator.import(of(wrong, "second")).await.as_deref(), Some(reason::INVALID_REQUEST));
        assert_eq!(fields(operator.call::<_, ()>(Method::RecordPayment, payment(wrong, 1)).await), ["owner"]);
        assert_eq!(fields(operator.with_token(Role::Campaign, &[wrong]).await), ["owners"]);
        let block = v1::BlockTrackRequest {
            track_id: "t".into(),
            reason: "takedown".into(),
            owner: wrong.into(),
            force: false,
        };
        assert_eq!(fields(operator.call::<_, ()>(Method::BlockTrack, block).await), ["owner"]);
        let added = v1::AddOwnerRequest { owner: wrong.into(), ..Default::default() };
        assert_eq!(fields(operator.call::<_, ()>(Method::AddOwner, added).await), ["owner"]);
    }
    assert_eq!(fields(operator.update("owner", of("Harbour", "first")).await), ["spec.owner"]);
    operator.try_create(of("Harbour Records", "second")).await.expect("is another name");
    served.stop().await;
}
