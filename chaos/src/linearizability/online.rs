//! The cheap check: no answer is older than what was known before its request.

use std::collections::{BTreeMap, HashMap};

use super::{Action, Observation, Operation, Outcome, Refusal, Version};

/// Most answers, and most versions, that are kept of a campaign's past. Older operations are checked less strictly, but
/// never reported wrongly.
const REMEMBERED_MAX: usize = 1_024;

/// Checks answers as they come. Of a violation of linearizability it finds only this:
///
/// - an answer older than one that was received before its request, also if that one was "not found";
/// - a write that was applied, but whose version is no newer than one that was received before its request;
/// - one version with two contents.
///
/// Memory is bounded for each campaign, and grows with the number of names.
#[derive(Debug, Clone, Default)]
pub struct Online {
    campaigns: HashMap<String, Past>,
}

#[derive(Debug, Clone, Default)]
struct Past {
    /// The newest version that was known at a time, wherever that changed.
    newest: BTreeMap<u64, Version>,
    /// The contents of the newest versions.
    contents: BTreeMap<Version, Observation>,
}

impl Online {
    /// Checks an operation; they come in the order of their answers. Operations without an answer, or with one that
    /// shows no version, are ignored.
    ///
    /// # Errors
    /// Describes what is wrong with the answer.
    pub fn observe(&mut self, operation: &Operation) -> Result<(), String> {
        let Some(returned) = operation.returned else { return Ok(()) };
        let shown = match operation.outcome {
            Outcome::Shown(observed) => Some(observed),
            Outcome::Refused(Refusal::NotFound) => None,
            // The answer does not say which campaign is gone: a repetition can receive it while a later one exists.
            Outcome::Gone | Outcome::Refused(_) | Outcome::Unknown => return Ok(()),
        };
        let past = self.campaigns.entry(operation.campaign.clone()).or_default();
        let known = past.known_before(operation.called);
        let Some(observed) = shown else {
            // All versions that were known at the time of the request are gone.
            if let Some(known) = known {
                past.learn(returned, Version { revision: u64::MAX, ..known });
            }
            return Ok(());
        };
        if let Some(known) = known {
            let is_new = match operation.action {
                Action::Create { .. } => observed.version.incarnation > known.incarnation,
                Action::Update { .. } => observed.version > known,
                _ => observed.version >= known,
            };
            if !is_new {
                let what = match known.revision {
                    u64::MAX => format!("campaign #{} was gone before", known.incarnation),
                    _ => format!("{known} was there before"),
                };
                return Err(wrong(operation, &what));
            }
        }
        let first = *past.contents.entry(observed.version).or_insert(observed);
        if first != observed {
            return Err(wrong(operation, &format!("this version was {first} before")));
        }
        if past.contents.len() > REMEMBERED_MAX {
            past.contents.pop_first();
        }
        past.learn(returned, observed.version);
        Ok(())
    }
}

impl Past {
    /// The newest version that had been shown before this time.
    fn known_before(&self, called: u64) -> Option<Version> {
        self.newest.range(..called).next_back().map(|(_, version)| *version)
    }

    fn learn(&mut self, returned: u64, version: Version) {
        if self.newest.range(..=returned).next_back().is_some_and(|(_, known)| *known >= version) {
            return;
        }
        self.newest.insert(returned, version);
        if self.newest.len() > REMEMBERED_MAX {
            self.newest.pop_first();
        }
    }
}

fn wrong(operation: &Operation, what: &str) -> String {
    format!("campaign {}: {operation}: {what}", operation.campaign)
}
