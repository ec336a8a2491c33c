//! Terms, credit, suspensions and a label's own blocks, through the API.

use andante_api::{
    reason,
    v1::{self, CampaignSpec, DecisionReason, OwnerTerms, Role},
};
use andante_base::{rpc::Method, settings::ClusterSettings};
use andante_client::{Client, ClientConfig};
use andante_rules::review::stored_settings;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, fields, score_request, spec, why},
    slates,
    trio::{Trio, streamed},
};
use andante_virtual_time::caller_env;
use futures::future::join_all;
use prost_types::FieldMask;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{Caller, SECRET};

const UNIT: u64 = 1_000_000;

/// A campaign of which only the track, the budget and the end are given.
pub(super) fn bare(name: &str, budget: u64) -> CampaignSpec {
    CampaignSpec { owner: String::new(), price_micros: 0, hold_ms: 0, budget_micros: budget * UNIT, ..spec(name) }
}

/// Sets an owner's credit limit, and keeps its other terms.
pub(super) fn credit_limit(owner: &str, micros: u64) -> v1::SetTermsRequest {
    v1::SetTermsRequest {
        owner: owner.into(),
        terms: Some(OwnerTerms { credit_limit_micros: Some(micros.cast_signed()), ..OwnerTerms::default() }),
        update_mask: Some(FieldMask { paths: vec!["credit_limit_micros".into()] }),
        ..Default::default()
    }
}

fn is_limited<T>(result: Result<T, Status>) -> bool {
    result.is_err_and(|status| why::<()>(Err(status)) == (Code::FailedPrecondition, reason::OWNER_LIMIT.into()))
}

pub(super) async fn guarded() -> Served {
    Served::start_as(Setup { auth: true, ..Setup::default() }).await
}

impl Caller<'_> {
    pub(super) async fn try_create(&self, spec: CampaignSpec) -> Result<v1::CreateCampaignResponse, Status> {
        let request = v1::CreateCampaignRequest { request_id: spec.name.clone(), spec: Some(spec) };
        self.call(Method::CreateCampaign, request).await
    }

    pub(super) async fn update(&self, field: &str, spec: CampaignSpec) -> Result<(), Status> {
        let update_mask = Some(FieldMask { paths: vec![field.into()] });
        let request = v1::UpdateCampaignRequest { spec: Some(spec), update_mask, ..Default::default() };
        self.call(Method::UpdateCampaign, request).await
    }

    /// Pauses, resumes, ends or deletes. The four requests have the same fields.
    pub(super) async fn set_state(&self, method: Method, name: &str) -> Result<(), Status> {
        self.call(method, v1::PauseCampaignRequest { name: name.into(), ..Default::default() }).await
    }

    /// Checks and imports a campaign, and returns the code of its failure, which both must agree on.
    pub(super) async fn import(&self, spec: CampaignSpec) -> Option<String> {
        let record = v1::ImportCampaignsRequest { spec: Some(spec), update: true, ..Default::default() };
        let check = v1::CheckImportRequest { campaigns: vec![record.clone()] };
        let checked: v1::CheckImportResponse = self.call(Method::CheckImport, check).await.expect("checks");
        let mut imported: v1::ImportCampaignsResponse =
            self.call(Method::ImportCampaigns, record).await.expect("imports");
        assert_eq!(checked.result.as_ref(), Some(&imported));
        imported.failures.pop().map(|failure| failure.code)
    }

    pub(super) async fn set_terms(&self, owner: &str, terms: OwnerTerms) -> v1::SetTermsResponse {
        let request = v1::SetTermsRequest { owner: owner.into(), terms: Some(terms), ..Default::default() };
        self.call(Method::SetTerms, request).await.expect("sets")
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_older_cluster_a_token_keeps_its_rights_until_terms_bind_every_path_and_supply_its_defaults() {
    let served = guarded().await;
    let as_before = |settings: &mut ClusterSettings| *settings = ClusterSettings::default();
    served.node.change_cluster_settings(as_before, None, Instant::now() + TIMEOUT).await.expect("changes");
    let operator = Caller::operator(&served);
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    let cheap = CampaignSpec { price_micros: 1, ..bare("cheap", 9) };
    label.create(cheap.clone()).await;
    let early = CampaignSpec { name: "early".into(), ..cheap.clone() };
    label.try_create(early.clone()).await.expect("there are no terms");
    operator.set_state(Method::PauseCampaign, "early").await.expect("pauses");
    label.set_state(Method::ResumeCampaign, "early").await.expect("there are no terms");

    operator.create(CampaignSpec { name: "unbound".into(), owner: "tokenless".into(), ..cheap.clone() }).await;
    let v1::SetTermsResponse { misfits, warnings, .. } = operator.set_terms("", OwnerTerms::default()).await;
    assert!(warnings.concat().contains("do not suit 1 campaign of theirs, such as unbound"), "{warnings:?}");
    assert_eq!(misfits.iter().map(|one| &*one.name).collect::<Vec<_>>(), ["cheap", "early"]);
    label.try_create(early).await.expect("a retry is still recognised");
    let new = CampaignSpec { name: "new".into(), ..cheap.clone() };
    assert_eq!(fields(label.try_create(new.clone()).await), ["spec.price_micros"]);
    assert_eq!(label.import(new.clone()).await.as_deref(), Some(reason::INVALID_REQUEST));
    assert_eq!(fields(label.update("budget_micros", bare("cheap", 10)).await), ["spec.price_micros"]);
    label.update("budget_micros", bare("cheap", 8)).await.expect("a cut is allowed");
    operator.create(CampaignSpec { owner: "label".into(), ..new }).await;

    let own = OwnerTerms { min_price_micros: Some(30_000), hold_ms: Some(600_000), ..OwnerTerms::default() };
    assert_eq!(operator.set_terms("label", own).await.misfit_count, 3);
    let stored = label.try_create(bare("a", 9)).await.expect("creates").campaign.and_then(|one| one.spec).expect("has");
    assert_eq!((&*stored.owner, stored.price_micros, stored.hold_ms), ("label", 30_000, 600_000));
    for _ in 0..2 {
        assert_eq!(label.import(bare("b", 9)).await, None);
    }
    let unbilled = CampaignSpec { min_stream_ms: 590_000, ..bare("a", 9) };
    assert_eq!(fields(label.update("min_stream_ms", unbilled.clone()).await), ["spec.min_stream_ms"]);
    assert_eq!(label.import(unbilled).await.as_deref(), Some(reason::INVALID_REQUEST));
    operator.set_state(Method::PauseCampaign, "a").await.expect("pauses");
    for method in [Method::ResumeCampaign, Method::DeleteCampaign] {
        assert_eq!(why(label.set_state(method, "a").await).1, reason::WRONG_STATE);
    }
    let misspelt = CampaignSpec { owner: "Label".into(), ..bare("c", 9) };
    assert_eq!(fields(label.try_create(misspelt).await), ["spec.owner"]);

    operator.set_terms("label", OwnerTerms { max_campaigns: Some(6), ..own }).await;
    let last = bare("c", 9);
    label.try_create(last.clone()).await.expect("is the sixth");
    label.try_create(last).await.expect("a retry needs no room");
    label.set_state(Method::EndCampaign, "c").await.expect("ends");
    assert!(is_limited(label.try_create(bare("d", 9)).await));
    assert_eq!(label.import(bare("d", 9)).await.as_deref(), Some(reason::OWNER_LIMIT));
    label.set_state(Method::DeleteCampaign, "c").await.expect("deletes");
    assert_eq!(label.import(bare("d", 9)).await, None);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn spend_stays_booked_after_a_deletion_and_a_payment_counts_once() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let router = served.node.router();
    let deadline = Instant::now() + TIMEOUT;
    operator.call::<_, ()>(Method::SetTerms, credit_limit("label", 10 * UNIT)).await.expect("sets");
    let priced = |name, budget| CampaignSpec { budget_micros: budget * UNIT, price_micros: 4 * UNIT, ..spec(name) };
    // The flight is so short that the only play is due at once.
    operator.create(CampaignSpec { end_ms: served.node.now_ms() + 60_000, ..priced("a", 4) }).await;
    let placement = served.place("track-a").await;
    router.report(&streamed(&placement.token), deadline).await;
    operator.set_state(Method::DeleteCampaign, "a").await.expect("deletes");
    assert!(is_limited(operator.try_create(priced("b", 7)).await));
    operator.try_create(priced("b", 6)).await.expect("fits");
    for repeated in [false, true] {
        let payment = v1::RecordPaymentRequest {
            owner: "label".into(),
            amount_micros: 2 * UNIT,
            reference: "r".into(),
            corrects: false,
        };
        let paid: v1::RecordPaymentResponse = operator.call(Method::RecordPayment, payment).await.expect("pays");
        assert_eq!(
            (paid.repeated, paid.owner.and_then(|owner| owner.credit_limit_micros)),
            (repeated, Some(12 * UNIT))
        );
    }
    assert!(is_limited(operator.update("budget_micros", priced("b", 9)).await));
    assert_eq!(operator.import(priced("b", 9)).await.as_deref(), Some(reason::OWNER_LIMIT));
    operator.update("budget_micros", priced("b", 8)).await.expect("fits");
    operator.create(CampaignSpec { owner: "other".into(), ..priced("c", 8) }).await;
    assert!(is_limited(operator.update("owner", priced("c", 8)).await));
    operator.set_state(Method::EndCampaign, "b").await.expect("ends");
    operator.update("owner", priced("c", 8)).await.expect("the unspent money has returned");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_on_all_nodes_stay_within_the_credit_limit() {
    let trio = Trio::start(3).await;
    let apis = join_all((0..3).map(|node| trio.serve(node))).await;
    let connect = |address: String| Client::connect(caller_env(), ClientConfig::new([address])).expect("a client");
    let clients: Vec<Client> = apis.iter().map(|api| connect(api.addr.to_string())).collect();
    clients[0].set_terms(credit_limit("label", 5 * UNIT)).await.expect("sets");
    let usage = async |client: &Client| {
        let request = v1::GetOwnerRequest { owner: "label".into(), with_usage: true };
        client.get_owner(request).await.expect("reads").usage.expect("was asked for").booked_micros
    };
    assert_eq!(join_all(clients.iter().map(usage)).await, [0; 3]);
    let create = async |number: usize| {
        let spec = Some(CampaignSpec { budget_micros: UNIT, ..spec(&format!("c-{number}")) });
        clients[number % 3].create_campaign(v1::CreateCampaignRequest { request_id: String::new(), spec }).await.is_ok()
    };
    join_all((0..18).map(create)).await;
    assert!(usage(&clients[0]).await <= 5 * UNIT);
    // Whatever the refused writes had reserved returns.
    for number in 18..24 {
        create(number).await;
    }
    assert_eq!(usage(&clients[1]).await, 5 * UNIT);
}

#[tokio::test(start_paused = true)]
async fn a_labels_block_and_its_suspension_stop_only_its_own_campaigns_and_other_reasons_stay_hidden() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label"]).await;
    for (name, owner) in [("own", "label"), ("rival", "rival")] {
        operator.create(CampaignSpec { owner: owner.into(), track_ids: vec!["t".into()], ..spec(name) }).await;
    }
    let stopped = async || {
        let decisions = slates::scores(&served.node, &score_request("t")).await.decisions.into_iter();
        decisions.filter(|one| one.reason() == DecisionReason::TrackBlocked).map(|one| one.campaign).collect::<Vec<_>>()
    };
    let block =
        |reason: &str| v1::BlockTrackRequest { track_id: "t".into(), reason: reason.into(), ..Default::default() };
    let unblock = v1::UnblockTrackRequest { track_id: "t".into(), owner: String::new() };
    label.call::<_, ()>(Method::BlockTrack, block("rights")).await.expect("blocks");
    assert_eq!(stopped().await, ["own"]);
    assert!(label.probe(Method::ExplainCampaign, "own").await.expect("is open").contains("rights"));
    label.call::<_, ()>(Method::UnblockTrack, unblock.clone()).await.expect("unblocks");
    assert_eq!(stopped().await, [""; 0]);

    for suspended in [true, false] {
        let request = v1::SetSuspensionRequest { owner: "label".into(), suspended, reason: SECRET.into() };
        operator.call::<_, ()>(Method::SetSuspension, request).await.expect("sets");
        assert_eq!(stopped().await, ["own"][..suspended.into()]);
        assert_eq!(is_limited(label.try_create(spec("new")).await), suspended);
        assert_eq!(is_limited(label.set_state(Method::ResumeCampaign, "own").await), suspended);
        let own = v1::GetOwnerRequest { owner: "label".into(), with_usage: false };
        let seen = label.sees::<v1::GetOwnerResponse>(Method::GetOwner, own).await;
        assert!(!(seen + &label.probe(Method::ListBlockedTracks, "").await.expect("is open")).contains(SECRET));
    }

    let locked = v1::BlockTrackRequest { owner: "label".into(), ..block(SECRET) };
    operator.call::<_, ()>(Method::BlockTrack, locked).await.expect("blocks");
    assert!(is_limited(label.call::<_, ()>(Method::BlockTrack, block("mine")).await));
    assert!(is_limited(label.call::<_, ()>(Method::UnblockTrack, unblock.clone()).await));
    assert_eq!(stopped().await, ["own"]);
    for method in [Method::ListBlockedTracks, Method::ExplainCampaign] {
        assert!(!label.probe(method, "own").await.expect("is open").contains(SECRET), "{method:?}");
    }
    let lifted = v1::UnblockTrackRequest { owner: "label".into(), ..unblock.clone() };
    operator.call::<_, ()>(Method::UnblockTrack, lifted).await.expect("unblocks");

    operator.call::<_, ()>(Method::BlockTrack, block(SECRET)).await.expect("blocks");
    assert_eq!(why(label.call::<_, ()>(Method::UnblockTrack, unblock).await).0, Code::NotFound);
    let created = label.try_create(CampaignSpec { track_ids: vec!["t".into()], ..spec("later") }).await;
    let warnings = created.expect("creates").warnings.concat();
    assert!(warnings.contains("is blocked") && !warnings.contains(SECRET), "{warnings}");
    for (caller, reads_reason) in [(&label, false), (&operator, true)] {
        assert_eq!(caller.probe(Method::ExplainCampaign, "own").await.expect("is open").contains(SECRET), reads_reason);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_of_different_terms_merge_and_an_old_etag_is_refused() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let all = OwnerTerms {
        min_price_micros: Some(UNIT),
        max_campaigns: Some(3),
        allows_goals: Some(true),
        ..OwnerTerms::default()
    };
    let set = async |field: &str, terms: OwnerTerms, etag: &str| {
        let owner = "label".into();
        let update_mask = Some(FieldMask { paths: vec![field.into()] });
        let request =
            v1::SetTermsRequest { owner, terms: Some(terms), update_mask, etag: etag.into(), ..Default::default() };
        operator.call::<_, v1::SetTermsResponse>(Method::SetTerms, request).await.map(|set| set.owner.expect("is set"))
    };
    let read = operator.set_terms("label", OwnerTerms::default()).await.owner.expect("is set");
    let sets = join_all(["min_price_micros", "max_campaigns", "allows_goals"].map(|field| set(field, all, ""))).await;
    assert!(sets.iter().all(Result::is_ok), "{sets:?}");
    assert_eq!(why(set("max_campaigns", OwnerTerms::default(), &read.terms_etag).await).0, Code::Aborted);
    assert_eq!(fields(set("price", all, "").await), ["update_mask"]);
    let merged = set("hold_ms", all, "").await.expect("changes nothing");
    assert_eq!(merged.own_terms, Some(all));
    let changed = set("max_campaigns", OwnerTerms::default(), &merged.terms_etag).await.expect("changes");
    assert_eq!(changed.own_terms, Some(OwnerTerms { max_campaigns: None, ..all }));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn both_spellings_of_a_name_are_one_owner() {
    let served = guarded().await;
    let composed = "Caf\u{e9}";
    let decomposed = "Cafe\u{301}";
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&[decomposed]).await;
    label.create(CampaignSpec { owner: decomposed.into(), ..spec("a") }).await;
    for (caller, owner) in [(&label, composed), (&label, decomposed), (&operator, composed), (&operator, decomposed)] {
        let list = v1::ListCampaignsRequest { owner: owner.into(), ..Default::default() };
        let mut page: v1::ListCampaignsResponse = caller.call(Method::ListCampaigns, list).await.expect("lists");
        assert_eq!(page.campaigns.pop().and_then(|one| one.spec).map(|spec| spec.owner).as_deref(), Some(composed));
        let report = v1::GetReportRequest { owner: owner.into(), ..Default::default() };
        caller.call::<_, ()>(Method::GetReport, report).await.expect("reports");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_an_operator_can_give_up_late_plays() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label"]).await;
    label.create(CampaignSpec { price_micros: 1, ..bare("a", 9) }).await;
    let accepted_loss_micros = Some(UNIT);
    let delete = v1::DeleteCampaignRequest { name: "a".into(), accepted_loss_micros, ..Default::default() };
    let cut = v1::UpdateCampaignRequest {
        spec: Some(bare("a", 1)),
        update_mask: Some(FieldMask { paths: vec!["budget_micros".into()] }),
        accepted_loss_micros,
        ..Default::default()
    };
    assert_eq!(why::<()>(label.call(Method::UpdateCampaign, cut.clone()).await).1, reason::ROLE_NEEDED);
    assert_eq!(why::<()>(label.call(Method::DeleteCampaign, delete.clone()).await).1, reason::ROLE_NEEDED);
    operator.call::<_, ()>(Method::UpdateCampaign, cut).await.expect("cuts");
    operator.call::<_, ()>(Method::DeleteCampaign, delete).await.expect("deletes");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_charge_uses_credit_at_once() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label"]).await;
    operator.call::<_, ()>(Method::SetTerms, credit_limit("label", 10 * UNIT)).await.expect("sets");
    let create = |name, budget| label.try_create(CampaignSpec { price_micros: 1, ..bare(name, budget) });
    create("a", 1).await.expect("fits");
    let id = "lost".into();
    let owner = "label".into();
    let reason = "lost plays".into();
    let charge = v1::BookAdjustmentRequest { id, owner, amount_micros: 8_000_000, reason };
    operator.call::<_, ()>(Method::BookAdjustment, charge).await.expect("books");
    assert!(is_limited(create("b", 2).await));
    create("c", 1).await.expect("fits");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_campaign_with_a_name_in_an_older_form_counts_towards_the_credit_limit() {
    let served = guarded().await;
    let deadline = Instant::now() + TIMEOUT;
    let operator = Caller::operator(&served);
    let router = served.node.router();
    let priced = |name, budget| CampaignSpec { budget_micros: budget * UNIT, price_micros: 4 * UNIT, ..spec(name) };
    let old = CampaignSpec { owner: "label ".into(), end_ms: served.node.now_ms() + 60_000, ..priced("a", 4) };
    let old = stored_settings(&old, served.node.now_ms()).expect("is valid");
    served.node.campaigns().create("a", old, deadline).await.expect("creates");
    operator.call::<_, ()>(Method::SetTerms, credit_limit("label", 10 * UNIT)).await.expect("sets");
    assert!(is_limited(operator.try_create(priced("b", 7)).await));
    let placement = served.place("track-a").await;
    router.report(&streamed(&placement.token), deadline).await;
    operator.set_state(Method::DeleteCampaign, "a").await.expect("deletes");
    assert!(is_limited(operator.try_create(priced("b", 7)).await), "its spend stays booked");
    operator.try_create(priced("b", 6)).await.expect("fits");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_import_warns_if_it_postpones_a_running_campaign() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    operator.create(spec("a")).await;
    for (start_ms, warnings) in [(served.node.now_ms() + 600_000, 1), (served.node.now_ms() + 700_000, 0)] {
        let spec = Some(CampaignSpec { start_ms, ..spec("a") });
        let record = v1::ImportCampaignsRequest { spec, update: true, ..Default::default() };
        let done: v1::ImportCampaignsResponse = operator.call(Method::ImportCampaigns, record).await.expect("imports");
        assert_eq!(done.changes[0].warnings.len(), warnings);
    }
    served.stop().await;
}
