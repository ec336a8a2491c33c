//! Selections through the API, as a label and its operator see them.

use andante_api::{
    reason,
    v1::{self, CampaignSpec, OwnerTerms, Role, SelectionAction, SelectionChange, SelectionDifference},
};
use andante_base::rpc::Method;
use andante_testkit::served::{Served, Setup, TIMEOUT, fields, spec, why};
use andante_virtual_time::wait_a_moment;
use prost_types::FieldMask;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::Caller;

pub(super) fn change(action: SelectionAction, owner: &str) -> SelectionChange {
    SelectionChange {
        action: action.into(),
        owner: owner.into(),
        may_withdraw_most: true,
        ..SelectionChange::default()
    }
}

impl Caller<'_> {
    /// Makes a change. Each word of `tracks` is a track, with its artist after a slash.
    pub(super) async fn select(&self, change: &SelectionChange, tracks: &str) -> Result<SelectionDifference, Status> {
        let entry = |word: &str| {
            let (track, artist) = word.split_once('/').unwrap_or((word, ""));
            v1::OptInTrack { track: track.into(), artist: artist.into() }
        };
        let tracks: Vec<_> = tracks.split_whitespace().map(entry).collect();
        let change = Some(SelectionChange { track_count: Some(tracks.len() as u64), ..change.clone() });
        let request = v1::ChangeSelectionRequest { change, tracks };
        let response: v1::ChangeSelectionResponse = self.call(Method::ChangeSelection, request).await?;
        Ok(response.difference.expect("is always set"))
    }

    pub(super) async fn limit_listener_cost(&self) {
        let request = v1::UpdateClusterSettingsRequest {
            settings: Some(v1::ClusterSettings { listener_cost_limit: 0.01, ..Default::default() }),
            update_mask: Some(FieldMask { paths: vec!["listener_cost_limit".into()] }),
            ..Default::default()
        };
        self.call::<_, ()>(Method::UpdateClusterSettings, request).await.expect("sets");
    }

    /// The selected tracks of the owner `label`, read in pages of two.
    async fn selected(&self) -> Vec<v1::SelectedTrack> {
        let mut request = v1::ListSelectedTracksRequest { owner: "label".into(), page_size: 2, ..Default::default() };
        let mut all = Vec::new();
        loop {
            let page: v1::ListSelectedTracksResponse =
                self.call(Method::ListSelectedTracks, request.clone()).await.expect("lists");
            all.extend(page.tracks);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return all;
            }
        }
    }

    /// The tracks of this month and of the next one, such as `a b | b c`.
    async fn months(&self) -> String {
        let all = self.selected().await;
        let month = |has: fn(&&v1::SelectedTrack) -> bool| {
            all.iter().filter(has).map(|track| &*track.track_id).collect::<Vec<_>>().join(" ")
        };
        format!("{} | {}", month(|track| track.this_month), month(|track| track.next_month))
    }

    /// The records that last until now, as `track/ISRC/author`, and the number of the others. Each track is opted in and
    /// withdrawn by separate calls, so its record lasts for some time.
    async fn exported(&self) -> (String, usize) {
        // No record of the past ends at the time of the export.
        let now_ms = self.served.node.agreed_ms();
        while self.served.node.agreed_ms() <= now_ms + 1 {
            wait_a_moment().await;
        }
        let request = v1::ExportOptInsRequest { period: "yesterday..today".into(), ..Default::default() };
        let export: v1::ExportOptInsResponse = self.call(Method::ExportOptIns, request).await.expect("exports");
        assert!(export.next_page_token.is_empty() && !export.is_final && !export.may_be_incomplete);
        let lasting = export.records.iter().filter(|record| record.until_ms == export.until_ms);
        let mut lasting: Vec<_> = lasting.map(|one| format!("{}/{}/{}", one.track_id, one.isrc, one.author)).collect();
        lasting.sort();
        (lasting.join(" "), export.records.len() - lasting.len())
    }

    async fn opt_in_part(&self, name: &str) -> v1::Campaign {
        let request = v1::GetCampaignRequest { name: name.into(), deleted: false };
        let response: v1::GetCampaignResponse = self.call(Method::GetCampaign, request).await.expect("gets");
        response.campaign.expect("is always set")
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_has_one_selection_within_its_terms() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = Caller::operator(&served);
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    let [replace, add, remove] =
        [SelectionAction::Replace, SelectionAction::Add, SelectionAction::Remove].map(|action| change(action, ""));
    andante_testkit::slates::remove_cost_limit(&served.node).await;
    let of_staff = change(SelectionAction::Replace, "label");
    let refusal = operator.select(&of_staff, "a").await.expect_err("there is no limit");
    assert!(refusal.message().contains("--set listener_cost_limit="), "{refusal}");
    operator.limit_listener_cost().await;
    operator.set_terms("", OwnerTerms { max_campaigns: Some(1), ..OwnerTerms::default() }).await;
    let limited = (Code::FailedPrecondition, reason::OWNER_LIMIT.to_owned());
    assert_eq!(why(label.select(&replace, "a").await), limited);
    operator.set_terms("label", OwnerTerms { max_opt_in_tracks: Some(4), ..OwnerTerms::default() }).await;
    operator.call::<_, ()>(Method::SetTerms, super::terms::credit_limit("label", 1_000_000)).await.expect("sets");
    assert_eq!(why(label.select(&replace, "a b c d e").await), limited);

    let shown =
        label.select(&SelectionChange { dry_run: true, ..replace.clone() }, "a/X b/X c/Y").await.expect("shows");
    assert_eq!((shown.changed_count, label.months().await), (3, " | ".into()));
    let confirmed = SelectionChange { etag: shown.before.expect("is set").etag, ..replace.clone() };
    for is_repeated in [false, true] {
        assert_eq!(label.select(&confirmed, "a/X b/X c/Y").await.expect("changes").is_unchanged, is_repeated);
    }
    assert_eq!(why(label.select(&confirmed, "a").await).1, reason::STALE_ETAG);
    let with_bad_row = label.select(&replace, "/X d").await.expect("changes");
    assert_eq!((with_bad_row.refused[0].index, label.months().await), (0, "a b c d | a b c d".into()));
    label.select(&SelectionChange { from_next_month: true, ..replace.clone() }, "b/Y c e").await.expect("changes");
    assert_eq!(label.months().await, "a b c d | b c e");

    // The opt-in parts take neither credit nor quota, and the label reaches them only through its selection.
    let paid = CampaignSpec {
        owner: "label".into(),
        budget_micros: 1_000_000,
        price_micros: 10_000,
        hold_ms: 0,
        ..spec("paid")
    };
    label.create(paid.clone()).await;
    for (with_opt_ins, count) in [(false, 1), (true, 4)] {
        let request = v1::ListCampaignsRequest { with_opt_ins, ..Default::default() };
        let listed: v1::ListCampaignsResponse = label.call(Method::ListCampaigns, request).await.expect("lists");
        assert_eq!(listed.campaigns.len(), count);
    }
    let name = label.selected().await.remove(0).campaign;
    for method in [Method::PauseCampaign, Method::EndCampaign, Method::DeleteCampaign] {
        let refusal = label.set_state(method, &name).await.expect_err("is refused");
        assert!(refusal.message().contains("andante opt-in"), "{method:?}: {refusal}");
    }
    let edited = CampaignSpec { name: name.clone(), ..paid };
    assert_eq!(fields(operator.update("track_ids", edited.clone()).await), ["spec.name"]);
    assert!(operator.import(edited).await.is_some());
    let terms = OwnerTerms { max_opt_in_tracks: Some(1), max_boost_cap: Some(0.25), ..OwnerTerms::default() };
    assert_eq!(operator.set_terms("label", terms).await.misfit_count, 1, "only the paid campaign does not fit");
    let opt_in_part = label.opt_in_part(&name).await;
    let shown = opt_in_part.spec.expect("is always set");
    assert_eq!(opt_in_part.opt_in_artist.as_deref(), Some("X"));
    assert_eq!((shown.boost_cap, shown.budget_micros, shown.goal_plays, shown.end_ms), (0.25, 0, 0, 0));
    assert_eq!(label.exported().await, ("a//label b//label c//label d//label".into(), 0));

    operator.set_state(Method::PauseCampaign, &name).await.expect("pauses");
    let moved = label.select(&add, "b/Z").await.expect("changes nothing");
    assert!(moved.is_unchanged && moved.warnings[0].contains("has paused 1 track"), "{moved:?}");
    assert_eq!(label.exported().await, ("c//label d//label".into(), 2));
    let suspension = v1::SetSuspensionRequest { owner: "label".into(), suspended: true, reason: "overdue".into() };
    operator.call::<_, ()>(Method::SetSuspension, suspension).await.expect("suspends");
    assert_eq!(why(label.select(&add, "f").await), limited);
    label.select(&remove, "c").await.expect("withdrawing always works");
    assert_eq!(label.months().await, "a b d | b e");
    let deadline = Instant::now() + TIMEOUT;
    while label.exported().await != (String::new(), 4) {
        assert!(Instant::now() < deadline, "the suspension did not end the last row");
        wait_a_moment().await;
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_register_names_the_tracks_and_its_bars_end_their_opt_ins() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = Caller::operator(&served);
    let deadline = Instant::now() + TIMEOUT;
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    operator.limit_listener_cost().await;
    let terms = OwnerTerms { own_tracks_only: Some(true), max_opt_in_tracks: Some(9), ..OwnerTerms::default() };
    operator.set_terms("label", terms).await;
    let put = async |tracks: &[(&str, &str, &str)]| {
        let track = |(id, artist, owner): &(&str, &str, &str)| v1::TrackUpdate {
            track_id: (*id).into(),
            artist: Some((*artist).into()),
            owner: Some((*owner).into()),
            isrc: (*id == "a").then(|| super::ISRC.into()),
            ..Default::default()
        };
        let request = v1::PutTracksRequest { tracks: tracks.iter().map(track).collect(), dry_run: false };
        operator.call::<_, ()>(Method::PutTracks, request).await.expect("puts");
    };
    let wait_until_stopped = async |expected: &[&str]| loop {
        let stopped = label.selected().await.into_iter().filter(|track| !track.stopped.is_empty());
        if stopped.map(|track| track.track_id).collect::<Vec<_>>() == expected {
            break;
        }
        assert!(Instant::now() < deadline, "{expected:?} were not stopped");
        wait_a_moment().await;
    };
    put(&[("a", "X", "label"), ("b", "X", "label"), ("c", "Y", "label"), ("r", "X", "rival")]).await;
    let add = change(SelectionAction::Add, "");
    let added = label.select(&add, "se-abc-27-00001/Wrong b r unknown").await.expect("changes");
    assert_eq!(added.refused.iter().map(|refused| refused.index).collect::<Vec<_>>(), [2, 3]);
    let all = SelectionChange { all_tracks: true, from_next_month: true, ..add.clone() };
    label.select(&all, "").await.expect("changes");
    assert_eq!((label.months().await, &*label.selected().await[0].artist), ("a b | a b c".into(), "X"));

    // A track of the next month is barred before that month begins.
    put(&[("b", "X", "rival"), ("c", "Y", "rival")]).await;
    wait_until_stopped(&["b", "c"]).await;
    assert_eq!(label.exported().await, ("a/SEABC2700001/label".into(), 1));
    put(&[("b", "Z", "label"), ("c", "Y", "label")]).await;
    wait_until_stopped(&[]).await;
    label.select(&add, "b").await.expect("moves the track to its new artist");
    let artists: Vec<String> = label.selected().await.into_iter().map(|track| track.artist).collect();
    assert_eq!(artists, ["X", "Z", "Y"]);
    assert_eq!(label.exported().await.0, "a/SEABC2700001/label b//label");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn opt_ins_follow_the_default_terms_the_late_window_and_the_rights_by_themselves() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = Caller::operator(&served);
    let deadline = Instant::now() + TIMEOUT;
    operator.limit_listener_cost().await;
    let add = change(SelectionAction::Add, "label");
    operator.select(&add, "a b").await.expect("changes");
    let name = operator.selected().await.remove(0).campaign;

    let billable = v1::BillableKind::Impression.into();
    operator.set_terms("", OwnerTerms { max_boost_cap: Some(0.25), billable, ..OwnerTerms::default() }).await;
    while operator.opt_in_part(&name).await.spec.map(|spec| (spec.boost_cap, spec.billable)) != Some((0.25, billable)) {
        assert!(Instant::now() < deadline, "the default terms did not arrive");
        wait_a_moment().await;
    }
    served
        .node
        .change_cluster_settings(|settings| settings.late_window_ms = 86_400_000, None, deadline)
        .await
        .expect("sets");
    while operator.opt_in_part(&name).await.spec.expect("is always set").late_window_ms() != 86_400_000 {
        assert!(Instant::now() < deadline, "the late window did not arrive");
        wait_a_moment().await;
    }

    let foreign = |id: &str| v1::TrackUpdate { track_id: id.into(), owner: Some("rival".into()), ..Default::default() };
    let request = v1::PutTracksRequest { tracks: ["b", "c"].map(foreign).into(), dry_run: false };
    operator.call::<_, ()>(Method::PutTracks, request).await.expect("puts");
    assert_eq!(operator.select(&add, "c").await.expect("changes nothing").refused_total, 1);
    while operator.selected().await.iter().map(|track| track.stopped.is_empty()).ne([true, false]) {
        assert!(Instant::now() < deadline, "the rival's track was not barred");
        wait_a_moment().await;
    }
    served.stop().await;
}
