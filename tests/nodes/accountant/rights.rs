//! Changes selections, rights, blocks and suspensions, and compares the export of opt-ins with what could be promoted.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, OutcomeStatus, SelectionAction};
use andante_campaign::day::DAY_MS;
use andante_testkit::served::score_request;
use prost_types::FieldMask;

use super::{Accountant, OWNERS};

const TRACKS: u64 = 4;
/// The manual promises the records of opt-ins for this time.
const KEPT_MS: u64 = 490 * DAY_MS;
/// The tracks that fill a slate before an opted-in one.
const SLATE_LENGTH: u32 = 10;

/// The owner, the track and the ISRC of a row of the export.
type Row = (String, String, String);

#[derive(Clone)]
struct Registered {
    /// It is empty if the register names nobody.
    owner: &'static str,
    is_eligible: bool,
    isrc: String,
}

/// What the accountant has written down about opt-ins.
#[derive(Default)]
pub(super) struct Rights {
    register: BTreeMap<String, Registered>,
    selected: BTreeSet<(usize, String)>,
    /// Each block with its owner, which is empty for all owners.
    blocks: BTreeSet<(&'static str, String)>,
    suspended: [bool; 2],
    /// The month of each visit, a time after its changes, and the rows that cover that time.
    visits: Vec<(String, u64, BTreeSet<Row>)>,
}

impl Rights {
    pub(super) fn is_suspended(&self, owner: usize) -> bool {
        self.suspended[owner]
    }

    fn may_opt_in(&self, owner: usize, track: &str) -> bool {
        self.register[track].is_eligible && ["", OWNERS[owner]].contains(&self.register[track].owner)
    }

    fn promotable(&self) -> BTreeSet<Row> {
        let is_promotable = |(owner, track): &&(usize, String)| {
            let is_blocked = ["", OWNERS[*owner]].iter().any(|name| self.blocks.contains(&(*name, track.clone())));
            self.may_opt_in(*owner, track) && !is_blocked && !self.suspended[*owner]
        };
        let row = |(owner, track): &(usize, String)| {
            (OWNERS[*owner].into(), track.clone(), self.register[track].isrc.clone())
        };
        self.selected.iter().filter(is_promotable).map(row).collect()
    }
}

impl Accountant {
    pub(super) async fn allow_opt_ins(&mut self) {
        let request = v1::UpdateClusterSettingsRequest {
            settings: Some(v1::ClusterSettings { listener_cost_limit: 0.05, ..Default::default() }),
            update_mask: Some(FieldMask { paths: vec!["listener_cost_limit".into()] }),
            ..Default::default()
        };
        self.client.update_cluster_settings(request).await.expect("sets");
        for number in 0..TRACKS {
            self.register(format!("o-{number}")).await;
        }
    }

    async fn register(&mut self, track: String) {
        let owner = ["", "", OWNERS[0], OWNERS[1]][self.draw(4) as usize];
        let known = Registered { owner, is_eligible: self.draw(6) > 0, isrc: format!("SEABC27{:05}", self.draws) };
        let update = v1::TrackUpdate {
            track_id: track.clone(),
            owner: Some(owner.into()),
            eligible: Some(known.is_eligible),
            isrc: Some(known.isrc.clone()),
            ..Default::default()
        };
        self.client.put_tracks(v1::PutTracksRequest { tracks: vec![update], dry_run: false }).await.expect("puts");
        self.rights.register.insert(track, known);
    }

    async fn select(&mut self, owner: usize, track: String, is_selected: bool) {
        let action = if is_selected { SelectionAction::Add } else { SelectionAction::Remove };
        let change = v1::SelectionChange { action: action.into(), owner: OWNERS[owner].into(), ..Default::default() };
        let entry = v1::OptInTrack { track: track.clone(), artist: format!("artist-{}", self.draw(2)) };
        let refused = self.client.change_selection(change, [entry].into()).await.expect("changes").refused_total;
        assert_eq!(refused > 0, is_selected && !self.rights.may_opt_in(owner, &track), "history {}", self.seed);
        if !is_selected {
            self.rights.selected.remove(&(owner, track));
        } else if refused == 0 {
            self.rights.selected.insert((owner, track));
        }
    }

    async fn block_or_lift_all(&mut self, owner: &'static str, track_id: String) {
        let blocks = std::mem::take(&mut self.rights.blocks);
        if blocks.is_empty() {
            self.rights.blocks.insert((owner, track_id.clone()));
            let request = v1::BlockTrackRequest { track_id, owner: owner.into(), reason: "disputed".into() };
            self.client.block_track(request).await.expect("blocks");
        }
        for (owner, track_id) in blocks {
            self.client.unblock_track(v1::UnblockTrackRequest { track_id, owner: owner.into() }).await.expect("lifts");
        }
    }

    async fn set_suspension(&mut self, owner: usize, suspended: bool) {
        let request = v1::SetSuspensionRequest { owner: OWNERS[owner].into(), suspended, reason: "overdue".into() };
        self.client.set_suspension(request).await.expect("sets");
        self.rights.suspended[owner] = suspended;
    }

    pub(super) async fn change_rights(&mut self) {
        for owner in 0..OWNERS.len() {
            let suspended = self.draw(8) == 0;
            self.set_suspension(owner, suspended).await;
        }
        for _ in 0..4 {
            let owner = self.draw(2) as usize;
            let track = format!("o-{}", self.draw(TRACKS));
            match self.draw(8) {
                0..2 => self.register(track).await,
                2 => self.block_or_lift_all(["", OWNERS[0]][owner], track).await,
                kind => self.select(owner, track, kind > 3).await,
            }
        }
    }

    /// Waits until the export has the promotable tracks, and then gets a placement for each of them.
    pub(super) async fn place_opt_ins(&mut self) {
        let rows = self.rights.promotable();
        self.expect("the opt-ins", rows.clone(), async || self.exported("today", None).await.0).await;
        self.rights.visits.push((self.month(), self.served.node.now_ms() + DAY_MS, rows.clone()));
        for (_, track, _) in rows {
            let filler = |number: u32| v1::Candidate { track_id: format!("filler-{number}"), relevance: 0.500_1 };
            let mut request = v1::ScoreRequest { slate_length: SLATE_LENGTH, ..score_request(&track, 1) };
            request.candidates.extend((0..SLATE_LENGTH).map(filler));
            let placement = parking_lot::Mutex::new(None);
            let is_placed = async || {
                let mut placements =
                    self.served.score().score(request.clone()).await.expect("scores").into_inner().placements;
                placements.pop().map(|found| placement.lock().replace(found)).is_some()
            };
            self.expect("a placement of an opt-in", true, is_placed).await;
            let placement = placement.into_inner().expect("was found");
            assert_eq!((self.report(&placement.token).await, placement.price_micros), (OutcomeStatus::Billed, 0));
        }
    }

    /// The rows that cover a time, or else the end of the export, and whether the export warns that it may be incomplete.
    async fn exported(&self, period: &str, at_ms: Option<u64>) -> (BTreeSet<Row>, bool) {
        let request = v1::ExportOptInsRequest { period: period.into(), ..Default::default() };
        let export = self.client.export_opt_ins(request).await.expect("exports");
        let at_ms = at_ms.unwrap_or(export.until_ms - 1);
        let covering = export.records.iter().filter(|record| (record.from_ms..record.until_ms).contains(&at_ms));
        let rows: Vec<Row> = covering.map(|one| (one.owner.clone(), one.track_id.clone(), one.isrc.clone())).collect();
        let distinct = BTreeSet::from_iter(rows.iter().cloned());
        assert!(export.next_page_token.is_empty() && distinct.len() == rows.len(), "history {}: {export:?}", self.seed);
        (distinct, export.may_be_incomplete)
    }

    /// Every earlier month must have the same rows with the same ISRCs, or be too old and say so.
    pub(super) async fn audit_opt_ins(&self) {
        for (month, at_ms, expected) in &self.rights.visits {
            let (rows, warns) = self.exported(month, Some(*at_ms)).await;
            let is_old = at_ms + KEPT_MS < self.served.node.now_ms() + 31 * DAY_MS;
            assert!(
                rows == *expected || is_old && warns,
                "{month} of history {}: {rows:?} for {expected:?}",
                self.seed
            );
        }
    }
}
