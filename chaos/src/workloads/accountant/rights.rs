//! The register, selections and blocks, and the export of opt-ins that follows from them.

use std::collections::BTreeSet;

use andante_api::v1::{self, SelectionAction};

use super::{
    Accountant,
    books::{OWNERS, Registered, Row},
};
use crate::workloads::{
    caller::{Checked, equal},
    operator,
};

const TRACKS: [&str; 4] = ["song-0", "song-1", "song-2", "song-3"];
const LISTENER_COST_LIMIT: f64 = 0.01;

impl Accountant<'_> {
    pub(super) async fn open_register(&mut self) -> Checked {
        self.caller.get(&operator::limit_listener_cost(LISTENER_COST_LIMIT)).await?;
        for caller in self.caller.at_each_node() {
            let limit = async || {
                Ok(caller
                    .get(&v1::GetClusterSettingsRequest {})
                    .await?
                    .settings
                    .unwrap_or_default()
                    .listener_cost_limit)
            };
            caller.expect("the limit on listener cost", LISTENER_COST_LIMIT, limit).await?;
        }
        let mistyped = "song-x";
        for track in TRACKS.into_iter().chain([mistyped]) {
            self.register(track).await?;
        }
        self.books.register.remove(mistyped);
        self.caller.get(&v1::RemoveTracksRequest { track_ids: vec![mistyped.into()] }).await?;
        let found = self.caller.get(&v1::GetTracksRequest { names: vec![mistyped.into()] }).await?;
        equal("the entries of a removed track", &found.tracks.len(), &0)
    }

    pub(super) async fn change_rights(&mut self, may_suspend: bool) -> Checked {
        for owner in 0..OWNERS.len() {
            self.set_suspension(owner, may_suspend && self.dice.one_in(3)).await?;
        }
        for _ in 0..5 {
            let owner = self.dice.below(OWNERS.len());
            let track = *self.dice.pick(&TRACKS);
            match self.dice.within(0..=7) {
                0..2 => self.register(track).await?,
                2 => self.block_or_lift(["", OWNERS[0]][owner], track).await?,
                3 => self.withdraw(owner, track).await?,
                _ => self.select(owner, track).await?,
            }
        }
        Ok(())
    }

    async fn register(&mut self, track: &str) -> Checked {
        let owner = *self.dice.pick(&["", "", OWNERS[0], OWNERS[1]]);
        let isrc = format!("SEABC27{:05}", self.client.next_call() % 100_000);
        let known = Registered { owner, is_eligible: !self.dice.one_in(6), isrc };
        let update = v1::TrackUpdate {
            track_id: track.into(),
            owner: Some(owner.into()),
            eligible: Some(known.is_eligible),
            isrc: Some(known.isrc.clone()),
            ..Default::default()
        };
        self.books.register.insert(track.into(), known);
        self.caller.get(&v1::PutTracksRequest { tracks: vec![update], dry_run: false }).await.map(drop)
    }

    async fn select(&mut self, owner: usize, track: &str) -> Checked {
        let change = Some(v1::SelectionChange {
            action: SelectionAction::Add.into(),
            owner: OWNERS[owner].into(),
            ..Default::default()
        });
        let tracks =
            vec![v1::OptInTrack { track: track.into(), artist: format!("artist-{}", self.dice.within(0..=1)) }];
        let difference = self.caller.get(&v1::ChangeSelectionRequest { change, tracks }).await?.difference;
        let is_accepted = difference.unwrap_or_default().refused_total == 0;
        if is_accepted {
            self.books.selected.insert((owner, track.into()));
        }
        equal(
            &format!("whether {} may opt in {track}", OWNERS[owner]),
            &is_accepted,
            &self.books.may_opt_in(owner, track),
        )
    }

    async fn withdraw(&mut self, owner: usize, track: &str) -> Checked {
        self.books.selected.remove(&(owner, track.into()));
        self.caller
            .get(&v1::WithdrawTracksRequest { owner: OWNERS[owner].into(), tracks: vec![track.into()] })
            .await
            .map(drop)
    }

    async fn block_or_lift(&mut self, owner: &'static str, track: &str) -> Checked {
        if let Some((owner, track_id)) = self.books.block.take() {
            return self.caller.find(&v1::UnblockTrackRequest { track_id, owner: owner.into() }).await.map(drop);
        }
        self.books.block = Some((owner, track.into()));
        let request = v1::BlockTrackRequest {
            track_id: track.into(),
            owner: owner.into(),
            reason: "disputed".into(),
            force: false,
        };
        self.caller.get(&request).await.map(drop)
    }

    /// Waits until the export has the promotable tracks, and then plays each of them.
    pub(super) async fn play_opt_ins(&mut self) -> Checked {
        self.check_lists().await?;
        self.visit.opt_ins = self.books.promotable();
        let exported = async || Ok(self.export("today", None).await?.0);
        self.caller.expect("today's opt-ins", self.books.promotable(), exported).await?;
        for (_, track, _) in self.books.promotable() {
            self.play_campaign(&track, 0, true).await?;
        }
        Ok(())
    }

    async fn check_lists(&self) -> Checked {
        let listed =
            self.caller.get(&v1::ListTracksRequest { search: "song-".into(), ..Default::default() }).await?.tracks;
        let listed: BTreeSet<_> = listed.iter().map(|track| (&track.track_id, &track.isrc)).collect();
        equal("the register", &listed, &self.books.register.iter().map(|(id, known)| (id, &known.isrc)).collect())?;
        let mut selected = BTreeSet::new();
        for (position, owner) in OWNERS.into_iter().enumerate() {
            let tracks = self
                .caller
                .get(&v1::ListSelectedTracksRequest { owner: owner.into(), ..Default::default() })
                .await?
                .tracks;
            let artists = self
                .caller
                .get(&v1::ListSelectedArtistsRequest { owner: owner.into(), ..Default::default() })
                .await?
                .artists;
            let summary = self.caller.get(&v1::GetSelectionRequest { owner: owner.into() }).await?.selection;
            let of_artists: u64 = artists.iter().map(|artist| artist.this_month).sum();
            let in_summary = summary.and_then(|summary| summary.this_month).unwrap_or_default().tracks;
            equal("the selected tracks by artist and in total", &[of_artists, in_summary], &[tracks.len() as u64; 2])?;
            selected.extend(tracks.into_iter().map(|track| (position, track.track_id)));
        }
        equal("the selections", &selected, &self.books.selected)
    }

    /// The rows that cover a time, or else the end of the export, and whether the export warns that it may be incomplete.
    pub(super) async fn export(&self, period: &str, at_ms: Option<u64>) -> Checked<(BTreeSet<Row>, bool)> {
        let mut rows = BTreeSet::new();
        let mut warns = false;
        for owner in OWNERS {
            let request = v1::ExportOptInsRequest { period: period.into(), owner: owner.into(), ..Default::default() };
            let export = self.caller.get(&request).await?;
            let at_ms = at_ms.unwrap_or(export.until_ms - 1);
            warns |= export.may_be_incomplete;
            for record in export.records.into_iter().filter(|record| (record.from_ms..record.until_ms).contains(&at_ms))
            {
                if let Some(twice) = rows.replace((record.owner, record.track_id, record.isrc)) {
                    return Err(format!("the export of {period} has {twice:?} twice at {at_ms}"));
                }
            }
        }
        Ok((rows, warns))
    }
}
