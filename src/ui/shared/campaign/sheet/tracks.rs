//! Tables with one row per track. Rows with the same name become one campaign if they differ only in their tracks.

use std::{
    collections::{HashMap, HashSet},
    iter::repeat_n,
};

use andante_api::settings;
use andante_campaign::{limits::TRACKS_MAX, token::campaign_key};
use andante_formats::value;

use super::{Findings, filler::DASHES};
use crate::{isrcs::Pair, json::Given};

/// The most campaigns that wait for further rows. The rows of any others stay apart, and the import refuses those that
/// repeat a name.
const WAITING_MAX: usize = 10_000;

/// Reads the ISRCs of a row in a table that also has ids. They name the tracks if the row has no id. Otherwise they are
/// kept for the check against the register.
pub(super) fn take_isrcs(cell: &str, row: &mut Given, findings: &mut Findings) -> Result<(), String> {
    let entries = value::list(cell);
    if entries.is_empty() || DASHES.contains(&cell.to_lowercase().as_str()) {
        return Ok(());
    }
    let isrcs: Option<Vec<String>> = entries.iter().map(|entry| value::isrc(entry)).collect();
    let ids = &mut row.spec.track_ids;
    if ids.is_empty() {
        *ids = isrcs.ok_or_else(|| format!("{cell:?} is not an ISRC like SE-ABC-27-00001"))?;
        row.fields.push("track_ids".to_owned());
    } else if let Some(isrcs) = isrcs.filter(|isrcs| isrcs.len() == ids.len()) {
        findings.isrcs.extend(ids.iter().cloned().zip(isrcs).map(|(id, isrc)| Pair { row: row.line, id, isrc }));
    } else {
        findings
            .note("isrcs", row.line, || format!("{cell:?} is not one ISRC for each id, so the ids were not checked"));
    }
    Ok(())
}

/// Joins the rows of each campaign.
#[derive(Default)]
pub(super) struct Joiner {
    /// The last line of each campaign, by the hash of its name.
    last_lines: HashMap<u64, u64>,
    waiting: HashMap<String, Waiting>,
}

struct Waiting {
    campaign: Given,
    rows: usize,
    /// Whether the rows differ. Identical rows are not joined, so an import counts each of them.
    is_joined: bool,
}

impl Joiner {
    /// `rows` has the campaign's name and the line of each row of the table.
    pub(super) fn new(rows: impl Iterator<Item = (String, u64)>) -> Self {
        Self { last_lines: rows.map(|(name, line)| (campaign_key(&name), line)).collect(), ..Self::default() }
    }

    /// Takes a row, and returns the campaigns that are complete with it.
    pub(super) fn add(
        &mut self,
        row: Given,
        findings: &mut Findings,
    ) -> Result<impl Iterator<Item = Given> + use<>, String> {
        let is_last = self.last_lines.get(&campaign_key(&row.spec.name)).is_none_or(|last| *last <= row.line);
        let (waiting, other) = match self.waiting.remove(&row.spec.name) {
            None => (Waiting { campaign: row, rows: 1, is_joined: false }, None),
            Some(mut waiting) => match waiting.difference(&row) {
                None => (waiting.with(row)?, None),
                // This is one campaign twice, and an import refuses the second row.
                Some(_) if is_last && !waiting.is_joined && row.spec.track_ids == waiting.campaign.spec.track_ids => {
                    (waiting, Some(row))
                }
                // Importing only some of the rows would remove the other tracks from an existing campaign.
                Some(what) => {
                    waiting.campaign.refusal.get_or_insert(format!(
                        "line {} has the same name but differs in its {what}. The rows of one campaign may differ only \
                         in their tracks",
                        row.line
                    ));
                    waiting.is_joined = true;
                    (waiting, None)
                }
            },
        };
        let complete = if is_last || other.is_some() || self.waiting.len() >= WAITING_MAX {
            Some(waiting.finish(findings))
        } else {
            self.waiting.insert(waiting.campaign.spec.name.clone(), waiting);
            None
        };
        Ok(complete.into_iter().flatten().chain(other))
    }

    /// The campaigns that still wait at the end, because the last row with their name was not a campaign.
    pub(super) fn rest(&mut self, findings: &mut Findings) -> Vec<Given> {
        let mut rest: Vec<Waiting> = self.waiting.drain().map(|(_, waiting)| waiting).collect();
        rest.sort_by_key(|waiting| waiting.campaign.line);
        rest.into_iter().flat_map(|waiting| waiting.finish(findings)).collect()
    }
}

impl Waiting {
    /// The first cell of the row, except for its tracks, that is neither empty nor the same as in the first row.
    fn difference(&self, row: &Given) -> Option<String> {
        let first = &self.campaign;
        let mut given =
            row.fields.iter().filter(|field| *field != "track_ids").filter_map(|field| settings::named(field));
        let differing = given.find(|setting| {
            !first.fields.iter().any(|field| field == setting.field)
                || setting.text(&first.spec) != setting.text(&row.spec)
        });
        match differing {
            Some(setting) => Some(setting.title()),
            None if row.state.is_some() && row.state != first.state => Some("state".to_owned()),
            None => (row.base.is_some() && row.base != first.base).then(|| "version".to_owned()),
        }
    }

    fn with(mut self, row: Given) -> Result<Self, String> {
        let lacking = [&self.campaign, &row].into_iter().find(|row| row.lacks_track).map(|row| row.line);
        // An update with only the other rows would remove the track that this row means.
        if let Some(line) = lacking.filter(|_| row.spec.track_ids != self.campaign.spec.track_ids) {
            self.campaign.refusal.get_or_insert(format!("line {line} has a title, but the track is missing"));
        }
        let Given { spec, fields, .. } = &mut self.campaign;
        self.rows += 1;
        self.is_joined |= row.spec != *spec;
        let known: HashSet<&String> = spec.track_ids.iter().collect();
        let added: Vec<String> = row.spec.track_ids.into_iter().filter(|track| !known.contains(track)).collect();
        if spec.track_ids.is_empty() && !added.is_empty() {
            fields.push("track_ids".to_owned());
            fields.sort();
            fields.dedup();
        }
        spec.track_ids.extend(added);
        if spec.track_ids.len() > TRACKS_MAX {
            return Err(format!(
                "line {}, tracks: the rows of {} have more than {TRACKS_MAX} tracks. Split them into several campaigns",
                row.line, spec.name
            ));
        }
        Ok(self)
    }

    fn finish(self, findings: &mut Findings) -> impl Iterator<Item = Given> + use<> {
        let Self { campaign, rows, is_joined } = self;
        if is_joined && campaign.refusal.is_none() {
            findings.note("rows", campaign.line, || {
                let name = &campaign.spec.name;
                format!("the {rows} rows of {name} were read as one campaign, whose tracks share one budget")
            });
        }
        repeat_n(campaign, if is_joined { 1 } else { rows })
    }
}
