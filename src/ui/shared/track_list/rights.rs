//! What an import does to the owners and the eligibility of the tracks that the register already has. Those changes can bar
//! tracks, and a file may bring them by accident, for example in a column `Label` that has imprints.

use std::collections::BTreeMap;

use andante_api::v1::{GetTracksRequest, PutTracksResponse, StoppedPromotion, Track, TrackUpdate};
use andante_client::{CallError, Client};
use andante_rules::register::{self, READ_MAX};
use serde::{Serialize, Serializer};

use crate::look::{counted, in_line};

/// The tracks that stand for a group, and the groups that the text shows.
const EXAMPLES_MAX: usize = 3;
const GROUPS_SHOWN: usize = 20;

const INCOMPLETE: &str = "promotion may also stop in campaigns or opt-ins that are not listed, because a shard did not \
                          answer or there are too many";

/// Tracks with the same change.
#[derive(Debug, Default, Serialize)]
struct Group {
    tracks: u64,
    /// The lowest ids.
    examples: Vec<String>,
}

impl Group {
    fn add(&mut self, other: Self) {
        self.tracks += other.tracks;
        self.examples.extend(other.examples);
        self.examples.sort_unstable();
        self.examples.truncate(EXAMPLES_MAX);
    }

    fn line(&self, change: &str) -> String {
        let more = if self.tracks > self.examples.len() as u64 { ", …" } else { "" };
        in_line(&format!("{change}: {} ({}{more})", counted(self.tracks, "track"), self.examples.join(", ")))
            .to_string()
    }
}

/// The changes, in groups.
#[derive(Debug, Default, Serialize)]
pub struct RightsChanges {
    /// By the former and the new owner.
    #[serde(serialize_with = "as_list")]
    owner_changes: BTreeMap<(String, String), Group>,
    made_ineligible: Group,
    made_eligible: Group,
    /// By owner, campaign and reason. An opt-in has no campaign.
    #[serde(serialize_with = "stopped_as_list")]
    stopped: Stopped,
    stopped_is_incomplete: bool,
}

type Stopped = BTreeMap<(String, String, String), Group>;

fn stopped_as_list<S: Serializer>(stopped: &Stopped, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(stopped.iter().map(|((owner, campaign, reason), Group { tracks, examples })| {
        serde_json::json!({"owner": owner, "campaign": campaign, "reason": reason, "tracks": tracks, "examples": examples})
    }))
}

fn as_list<S: Serializer>(changes: &BTreeMap<(String, String), Group>, serializer: S) -> Result<S::Ok, S::Error> {
    let entry = |((from, to), Group { tracks, examples }): (&(String, String), &Group)| serde_json::json!({"from": from, "to": to, "tracks": tracks, "examples": examples});
    serializer.collect_seq(changes.iter().map(entry))
}

impl RightsChanges {
    /// Compares these updates with the register.
    pub(super) async fn of(client: &Client, updates: &[TrackUpdate]) -> Result<Self, CallError> {
        let changes = updates.iter().filter_map(|update| register::change(update.clone()).ok());
        let changes: Vec<_> = changes.filter(|change| change.owner.is_some() || change.eligible.is_some()).collect();
        let mut found = Self::default();
        for changes in changes.chunks(READ_MAX) {
            let names = changes.iter().map(|change| change.id.clone()).collect();
            let tracks = client.get_tracks(GetTracksRequest { names }).await?.tracks;
            let tracks: BTreeMap<&str, &Track> = tracks.iter().map(|track| (track.track_id.as_str(), track)).collect();
            for (change, before) in changes.iter().filter_map(|change| Some((change, tracks.get(&*change.id)?))) {
                let one = || Group { tracks: 1, examples: vec![change.id.clone()] };
                if let Some(owner) = change.owner.as_ref().filter(|owner| **owner != before.owner) {
                    found.owner_changes.entry((before.owner.clone(), owner.clone())).or_default().add(one());
                }
                match (before.eligible, change.eligible) {
                    (true, Some(false)) => found.made_ineligible.add(one()),
                    (false, Some(true)) => found.made_eligible.add(one()),
                    _ => {}
                }
            }
        }
        Ok(found)
    }

    /// Adds the changes of one call, and what the cluster has answered that they stop.
    pub(super) fn add(&mut self, other: Self, answer: &PutTracksResponse) {
        self.stopped_is_incomplete |= answer.stopped_is_incomplete;
        for StoppedPromotion { owner, campaign, tracks, examples, reason } in answer.stopped.iter().cloned() {
            self.stopped.entry((owner, campaign, reason)).or_default().add(Group { tracks, examples });
        }
        other
            .owner_changes
            .into_iter()
            .for_each(|(owners, group)| self.owner_changes.entry(owners).or_default().add(group));
        self.made_ineligible.add(other.made_ineligible);
        self.made_eligible.add(other.made_eligible);
    }

    /// One line for each kind of change. The owners with the most tracks come first.
    pub fn lines(&self) -> Vec<String> {
        let name = |owner: &str| if owner.is_empty() { "nobody".to_owned() } else { format!("{owner:?}") };
        let mut moved = Vec::from_iter(&self.owner_changes);
        moved.sort_by_key(|(_, group)| std::cmp::Reverse(group.tracks));
        let line = |((from, to), group): &(&(String, String), &Group)| {
            group.line(&format!("the owner changes from {} to {}", name(from), name(to)))
        };
        let mut lines: Vec<String> = moved.iter().take(GROUPS_SHOWN).map(line).collect();
        if let more @ 1.. = moved.len().saturating_sub(GROUPS_SHOWN) {
            lines.push(format!("and {more} more changes of the owner"));
        }
        let eligibility = [(&self.made_ineligible, "no longer eligible"), (&self.made_eligible, "eligible again")];
        lines
            .extend(eligibility.iter().filter(|(group, _)| group.tracks > 0).map(|(group, change)| group.line(change)));
        for ((owner, campaign, reason), group) in self.stopped.iter().take(GROUPS_SHOWN) {
            let what = if campaign.is_empty() { "opt-in".to_owned() } else { format!("campaign {campaign:?}") };
            lines.push(group.line(&format!("promotion stops in the {what} of {owner:?} ({reason})")));
        }
        if let more @ 1.. = self.stopped.len().saturating_sub(GROUPS_SHOWN) {
            lines.push(format!("and in {more} more campaigns or opt-ins"));
        }
        if self.stopped_is_incomplete {
            lines.push(INCOMPLETE.to_owned());
        }
        lines
    }
}
