//! The file of an import, read and checked as a whole before anything is sent.

use std::{
    collections::{HashMap, HashSet, hash_map::Entry},
    hash::{BuildHasher as _, RandomState},
    path::Path,
};

use andante_api::{
    MESSAGE_BYTES_MAX,
    v1::{
        CampaignSpec, CampaignState, CheckImportRequest, ForecastCampaignsRequest, ImportCampaignsRequest,
        ImportFailure,
    },
};
use andante_client::Client;
use andante_rules::review;
use indicatif::ProgressBar;
use prost::Message as _;

use super::{
    Imported, Options, Skipped, TOLD_MAX, WARNINGS_MAX, fail,
    spool::{Limits, Spool},
};
use crate::{
    campaign::{file, postponed, sheet::Findings},
    forecast,
    json::{self, Given},
    time,
};

/// Largest file: a million campaigns with some tracks.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// What a file shows of a campaign beside its settings. An import cannot carry that over to a new campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Past {
    Paused,
    /// The rest of its budget pays for no delivery.
    UsedUp,
    PartlySpent,
}

/// The campaigns of a file. Memory keeps a few numbers of each.
#[derive(Default)]
pub struct Checked {
    /// Those about which nothing need be asked.
    pub(super) imported: Imported,
    /// The others.
    pub(super) spool: Spool,
    /// Those of them that may move the start of an existing campaign into the future.
    future: Spool,
    /// The line of each.
    pub lines: Vec<u64>,
    /// Position and name of those to send whose past matters if they do not exist.
    pub(super) pasts: Vec<(u64, String, Past)>,
    /// What is probably meant otherwise; the first of it.
    pub(super) doubts: Vec<String>,
    /// The file is a list that was cut.
    pub is_cut: bool,
    /// What the check has found in the file.
    pub findings: Findings,
    /// By the hash of a name: the line of its first campaign, and the hash of its settings.
    firsts: HashMap<u64, (u64, u64)>,
    hasher: RandomState,
    /// The campaigns to send with their positions, as long as they fit into one forecast.
    planned: Vec<(u64, ForecastCampaignsRequest)>,
    /// The tracks of all campaigns to send.
    tracks: usize,
}

impl Checked {
    /// Reads and checks the whole file before anything is sent.
    pub fn read(path: &Path, options: &Options, progress: &ProgressBar) -> anyhow::Result<Self> {
        let mut checked = Self::default();
        let mut kept = Ok(());
        let now_ms = time::now_ms();
        let read = file::each(path, FILE_BYTES_MAX, &options.reading, |campaign| {
            progress.inc(1);
            if kept.is_ok() {
                kept = checked.add(campaign, options, now_ms, |_| ());
            }
        });
        progress.finish_and_clear();
        let findings = read?;
        kept.map(|()| Self { findings, ..checked })
    }

    /// What a list tells as over is never revived, and of two campaigns with one name only the first counts.
    /// `amend` may change the request that is sent for the campaign.
    pub fn add(
        &mut self,
        campaign: Given,
        options: &Options,
        now_ms: u64,
        amend: impl FnOnce(&mut ImportCampaignsRequest),
    ) -> anyhow::Result<()> {
        let index = self.lines.len() as u64;
        let line = campaign.line;
        self.lines.push(line);
        self.is_cut |= campaign.is_cut;
        if let Some(reason) = why_over(&campaign, now_ms) {
            self.imported.skipped.push(Skipped { index, name: campaign.spec.name, reason });
            return Ok(());
        }
        if let Some(reason) = campaign.refusal {
            self.refuse(index, campaign.spec.name, reason);
            return Ok(());
        }
        let name = &campaign.spec.name;
        let settings = self.hasher.hash_one(campaign.spec.encode_to_vec());
        match self.firsts.entry(self.hasher.hash_one(name)) {
            Entry::Occupied(first) if !name.is_empty() => {
                let (first_line, first_settings) = *first.get();
                if settings == first_settings {
                    self.imported.result.unchanged += 1;
                } else {
                    let reason = format!("line {first_line} has the same name but different settings");
                    self.refuse(index, campaign.spec.name, reason);
                }
                return Ok(());
            }
            first => {
                first.or_insert((line, settings));
            }
        }
        let past = match campaign.spent() {
            _ if campaign.state == Some(CampaignState::Paused) => Some(Past::Paused),
            [0, ..] => None,
            [spent, budget, price] if spent.saturating_add(price) > budget => Some(Past::UsedUp),
            _ => Some(Past::PartlySpent),
        };
        self.pasts.extend(past.map(|past| (index, name.clone(), past)));
        if let room @ 1.. = WARNINGS_MAX - self.doubts.len() {
            // The owner may be left to the access token, and no doubt depends on it.
            let spec = CampaignSpec { owner: "owner".into(), ..campaign.spec.clone() };
            let doubts = review::doubts(&spec, now_ms).into_iter().take(room);
            self.doubts.extend(doubts.map(|why| format!("line {line}, {name}: {why}")));
        }
        let mut request = request(campaign, options);
        amend(&mut request);
        if request.update && request.spec.as_ref().is_some_and(|spec| spec.start_ms > now_ms) {
            self.future.push(index, &request)?;
        }
        self.spool.push(index, &request)?;
        self.tracks += request.spec.as_ref().map_or(0, |spec| spec.track_ids.len());
        if self.fits_forecast() {
            let ImportCampaignsRequest { spec, given, .. } = request;
            self.planned.push((index, ForecastCampaignsRequest { spec, given, update: true, ..Default::default() }));
        }
        Ok(())
    }

    fn fits_forecast(&self) -> bool {
        self.spool.count() <= forecast::CAMPAIGNS_MAX as u64 && self.tracks <= forecast::TRACKS_MAX
    }

    /// The campaigns to forecast, with their positions. It is `None` if they are too many for one forecast.
    pub fn take_planned(&mut self) -> Option<Vec<(u64, ForecastCampaignsRequest)>> {
        self.fits_forecast().then(|| std::mem::take(&mut self.planned))
    }

    /// The first campaigns that are not sent, each with its line and the reason.
    pub fn left_out(&self) -> Vec<String> {
        let refused = self.imported.result.failures.iter().map(|one| (one.index, &one.name, &one.reason));
        let skipped = self.imported.skipped.iter().map(|one| (one.index, &one.name, &one.reason));
        let told = refused.chain(skipped).take(TOLD_MAX);
        told.map(|(index, name, why)| format!("line {}, {name}: {why}", self.lines[index as usize])).collect()
    }

    fn refuse(&mut self, index: u64, name: String, reason: String) {
        let code = andante_api::reason::INVALID_REQUEST.to_owned();
        fail(&mut self.imported.result, ImportFailure { index, name, reason, code, violations: Vec::new() });
    }

    /// Finds the running campaigns whose start the import would move into the future. Returns the warning about them,
    /// which also becomes a part of the import's result.
    pub async fn warn_of_postponed(&mut self, client: &Client) -> anyhow::Result<Option<String>> {
        if self.future.count() == 0 {
            return Ok(None);
        }
        let mut parts = std::mem::take(&mut self.future).read(HashSet::new())?;
        let mut names = Vec::new();
        let now_ms = client.server_info().await?.now_ms;
        loop {
            // An answer lists all changes of that many records.
            let campaigns = parts.next(Limits { campaigns: TOLD_MAX, bytes: MESSAGE_BYTES_MAX })?.requests;
            if campaigns.is_empty() {
                break;
            }
            let changes =
                client.check_import(CheckImportRequest { campaigns }).await?.result.unwrap_or_default().changes;
            let moved = changes.into_iter().filter(|one| postponed::is_postponed(&one.changes, now_ms));
            names.extend(moved.map(|one| one.name));
        }
        let warning = postponed::warning(&names);
        self.imported.warnings.extend(warning.clone());
        Ok(warning)
    }
}

fn why_over(campaign: &Given, now_ms: u64) -> Option<String> {
    match campaign.state? {
        state @ (CampaignState::Ended | CampaignState::Deleting) => {
            Some(format!("the campaign is {} in the file, so it was skipped", json::name(state)))
        }
        _ => (1..=now_ms)
            .contains(&campaign.spec.end_ms)
            .then(|| "the campaign's end time has passed, so it was skipped".to_owned()),
    }
}

fn request(campaign: Given, options: &Options) -> ImportCampaignsRequest {
    let mut paths: Vec<String> = campaign.fields.into_iter().filter(|field| field != "name").collect();
    // An empty mask would mean that all settings are given.
    if paths.is_empty() {
        paths.push("name".to_owned());
    }
    let given = Some(prost_types::FieldMask { paths });
    let base = campaign.base.filter(|_| !options.overwrite);
    ImportCampaignsRequest { spec: Some(campaign.spec), given, update: options.update, base }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: u64, name: &str, budget_micros: u64, state: Option<CampaignState>) -> Given {
        let spec = CampaignSpec { name: name.into(), budget_micros, end_ms: 1_000, ..Default::default() };
        let fields = vec!["budget_micros".to_owned(), "name".to_owned()];
        Given { spec, fields, line, state, ..Given::default() }
    }

    fn checked(campaigns: impl IntoIterator<Item = Given>, now_ms: u64) -> Checked {
        let mut checked = Checked::default();
        for campaign in campaigns {
            checked.add(campaign, &Options::default(), now_ms, |_| ()).expect("is kept");
        }
        checked
    }

    fn sent(spool: Spool) -> Vec<u64> {
        spool.read(HashSet::new()).and_then(|mut parts| parts.next(super::super::SENT_AT_ONCE)).expect("reads").indexes
    }

    #[test]
    fn what_is_over_and_what_comes_twice_is_not_sent() {
        let active = Some(CampaignState::Active);
        let campaigns = [
            given(2, "a", 5, active),
            given(3, "b", 5, Some(CampaignState::Ended)),
            given(4, "a", 5, active),
            given(5, "a", 6, active),
            given(7, "c", 5, Some(CampaignState::Paused)),
            given(8, "d", 5, None),
        ];
        let Checked { imported, spool, pasts, .. } = checked(campaigns.clone(), 999);
        assert_eq!((sent(spool), pasts), (vec![0, 4, 5], vec![(4, "c".to_owned(), Past::Paused)]));
        let reason = "the campaign is ENDED in the file, so it was skipped".to_owned();
        assert_eq!(imported.skipped, [Skipped { index: 1, name: "b".into(), reason }]);
        assert_eq!((imported.result.unchanged, imported.result.failed), (1, 1));
        assert_eq!(imported.result.failures[0].reason, "line 2 has the same name but different settings");
        // Of a flight that is over somebody who writes a file is told by the server.
        let Checked { imported, spool, lines, .. } = checked(campaigns, 1_000);
        assert_eq!((imported.skipped.len(), sent(spool), lines[5]), (5, vec![5], 8));
    }

    #[test]
    fn units_for_micros_are_told_with_their_line() {
        let campaign = |number: u64| {
            let mut campaign = given(3 + number, &format!("c{number}"), 500, None);
            let spec = &mut campaign.spec;
            (spec.owner, spec.track_ids, spec.price_micros, spec.end_ms) =
                ("o".into(), vec!["t".into()], 2, 90_000_000);
            campaign
        };
        let warnings = checked((0..20).map(campaign), 1_000).doubts;
        assert!(warnings[0].starts_with("line 3, c0: the budget is only 0.0005 (500 micros)"), "{warnings:?}");
        assert_eq!(warnings.len(), WARNINGS_MAX);
    }

    #[test]
    fn the_name_is_only_given_where_nothing_else_is() {
        let sent = request(given(1, "a", 5, None), &Options::default());
        assert_eq!(sent.given.expect("a mask").paths, ["budget_micros"]);
        let sent = request(Given { fields: vec!["name".to_owned()], ..given(1, "a", 0, None) }, &Options::default());
        assert_eq!(sent.given.expect("a mask").paths, ["name"], "none would stand for all settings");
    }
}
