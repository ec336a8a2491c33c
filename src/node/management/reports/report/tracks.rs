//! Makes the rows by track and by artist. A part first collects the totals of its campaigns, so that the register is
//! asked once for all their tracks.

use std::collections::BTreeSet;

use andante_api::v1::{ReportDimension, ReportRowKind};
use andante_base::work::checkpoint;
use andante_campaign::history::{Dimension, OwnerPart, Tally};
use andante_router::peer::v1::ReadReport;
use andante_rules::register::{self, Lookup};

use super::{Heading, Report, Rows, Sum, audiences::Listeners, detail, has_listeners, key_of};

/// The rows that are added between two checkpoints.
const ROWS_AT_ONCE: usize = 32;

/// The totals by track of one campaign for one owner.
pub(super) struct Tracks {
    heading: Heading,
    /// The artist of the opt-in that the campaign carries. It is empty if there is none.
    artist: String,
    rows: Vec<((ReportRowKind, String), Tally)>,
    /// The listeners of all these tracks together, if the rows by artist need them.
    listeners: Option<Listeners>,
}

impl Tracks {
    /// The number of rows that take as much memory.
    pub(super) fn weight(&self) -> usize {
        self.rows.len() + self.listeners.as_ref().map_or(0, Listeners::weight)
    }
}

impl Rows<'_> {
    /// Collects the campaign's tracks. `parts` are those of the report's period.
    pub(super) fn add_tracks(&mut self, parts: &[OwnerPart<'_>]) {
        let history = self.history;
        let spec = self.spec;
        if self.query.days.is_some() {
            for part in parts {
                let tracks = history.tracks_in(part).into_iter().map(|(member, tally)| (key_of(member), tally));
                let unrecorded = ((ReportRowKind::Unrecorded, String::new()), part.unrecorded);
                self.collect(part.owner, tracks.chain([unrecorded]), || Listeners::of(part));
            }
            return self.add_undated();
        }
        let tracks = history.totals(Dimension::Track).into_iter().map(|(member, tally)| (key_of(member), tally));
        let opening = history.opening.iter().map(|opening| ((ReportRowKind::Opening, String::new()), opening.tally));
        // These totals include the plays of former owners, whose listeners the latest owner does not get.
        let listeners = || match parts {
            [only] if only.owner == spec.owner => Listeners::of(only),
            _ => Listeners::mixed(),
        };
        self.collect(&spec.owner, tracks.chain(opening), listeners);
    }

    fn collect(
        &mut self,
        owner: &str,
        rows: impl Iterator<Item = ((ReportRowKind, String), Tally)>,
        listeners: impl FnOnce() -> Listeners,
    ) {
        let rows: Vec<_> = rows
            .map(|(key, tally)| (key, super::of_placements(tally)))
            .filter(|(_, tally)| !tally.is_empty())
            .collect();
        if self.covers(owner) && !rows.is_empty() {
            let artist = self.spec.opt_in.as_ref().map(|opt_in| opt_in.artist.clone()).unwrap_or_default();
            let listeners = (self.query.audience && detail(self.query) == ReportDimension::Artist).then(listeners);
            let heading = self.heading(owner);
            self.report.tracks.push(Tracks { heading, artist, rows, listeners });
        }
    }
}

impl Report {
    /// The tracks that [`Report::add_tracks`] needs from the register. Each comes once, although several campaigns may have it.
    pub fn track_ids(&self) -> Vec<&str> {
        let mut ids = Vec::new();
        for ((kind, id), _) in self.tracks.iter().flat_map(|tracks| &tracks.rows) {
            if *kind == ReportRowKind::Named {
                ids.push(id.as_str());
            }
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Turns the collected tracks into rows. `register` is `None` if it did not answer.
    pub async fn add_tracks(&mut self, query: &ReadReport, register: Option<&Lookup>) {
        self.lacks_titles = register.is_none();
        for Tracks { heading, artist: opted_in, rows, listeners } in std::mem::take(&mut self.tracks) {
            // The rows by artist to which the campaign's counted listeners may belong.
            let mut reached = BTreeSet::new();
            for (position, ((kind, id), tally)) in rows.into_iter().enumerate() {
                if position % ROWS_AT_ONCE == 0 {
                    checkpoint().await;
                }
                let track = register.and_then(|register| register.track(&id));
                let track = track.filter(|track| register::is_visible(&query.bound_to, track.borrowed()));
                let artist = track.map(|track| &track.artist).filter(|artist| !artist.is_empty()).unwrap_or(&opted_in);
                if detail(query) == ReportDimension::Track {
                    let title = track.map(|track| track.title.clone()).unwrap_or_default();
                    let artist = if kind == ReportRowKind::Named { artist.clone() } else { String::new() };
                    let (group, sum) = heading.row((kind, id), tally, 0);
                    self.add_row(group, Sum { title, artist, ..sum });
                    continue;
                }
                let key = match kind {
                    _ if !artist.is_empty() => (ReportRowKind::Named, artist.clone()),
                    ReportRowKind::Named => (ReportRowKind::Unknown, String::new()),
                    other => (other, String::new()),
                };
                if has_listeners(&tally) && !matches!(key.0, ReportRowKind::Opening | ReportRowKind::Unrecorded) {
                    reached.insert(key.clone());
                }
                let (group, sum) = heading.row(key, tally, 0);
                self.add_row(group, sum);
            }
            let Some(listeners) = listeners else { continue };
            let listeners = if reached.len() > 1 { Listeners::mixed() } else { listeners };
            for (_, artist) in reached.into_iter().filter(|(kind, _)| *kind != ReportRowKind::Other) {
                self.audiences.add(&heading, artist, &listeners);
            }
        }
    }
}
