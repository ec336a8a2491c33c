//! What a ranker stores about one listener, so that any node can apply the frequency caps. Nothing here calls a node or
//! reads a clock.

use std::{collections::BTreeMap, ops::Range};

use andante_api::v1::PromotionHistory;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Slate, candidates::is_track_id};

/// The longest window of a frequency cap.
const WINDOW_MS: u64 = 7 * 86_400_000;
/// This many promotions make a request about 150 kB larger at most.
const PROMOTIONS_MAX: usize = 2_000;
/// A request takes no more skips.
const SKIPS_MAX: usize = 500;
/// The longest name of a campaign.
const CAMPAIGN_BYTES_MAX: usize = 63;
/// The times that a node accepts, from 1973 on. A time in seconds or microseconds is outside this range.
const PLAUSIBLE_MS: Range<u64> = 100_000_000_000..100_000_000_000_000;

/// One listener's latest 2,000 promotions of the last seven days, and their latest 500 skips. Store it with the listener,
/// and pass it to [`Client::with_history`](super::Client::with_history). All times are UTC milliseconds.
///
/// ```
/// use andante_client::History;
///
/// let now_ms = 1_800_000_000_000;
/// let mut history = History::default();
/// history.record_skip("nl-01", now_ms)?;
/// let stored = history.to_json();
/// assert_eq!(History::from_json(&stored)?.skipped_track_ids(), ["nl-01"]);
/// # Ok::<(), andante_client::InvalidHistory>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The oldest one comes first.
    promotions: Vec<Promotion>,
    /// The times of the promotions that were stored without a campaign. No frequency cap counts them.
    promoted_ms: Vec<u64>,
    /// Earlier promotions count only for the frequency caps of their campaigns.
    recent_from_ms: u64,
    /// The time of the latest skip of each track.
    skipped_ms: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Promotion {
    campaign: String,
    time_ms: u64,
    token_hash: u32,
}

/// The JSON of a history. The Python client has the same format. Version 0.8.0 also stored histories with only the last two
/// fields.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(default)]
    campaigns: Vec<String>,
    #[serde(default)]
    times_ms: Vec<u64>,
    #[serde(default)]
    token_hashes: Vec<u32>,
    #[serde(default)]
    recent_from_ms: u64,
    skipped_ms: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    promoted_ms: Vec<u64>,
}

/// An entry or a stored text does not fit into a [`History`]. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the listener's history is invalid: {0}")]
pub struct InvalidHistory(String);

impl History {
    /// The number of promoted tracks and hold-outs that count toward the cluster's `listener_cap`.
    pub fn promoted_recently(&self) -> u32 {
        let times_ms = self.promotions.iter().map(|promotion| &promotion.time_ms).chain(&self.promoted_ms);
        times_ms.filter(|time_ms| **time_ms >= self.recent_from_ms).count() as u32
    }

    /// The skipped tracks that have not been forgotten.
    pub fn skipped_track_ids(&self) -> Vec<String> {
        self.skipped_ms.keys().cloned().collect()
    }

    /// The promotions, for a request that you build yourself.
    pub fn to_message(&self) -> PromotionHistory {
        PromotionHistory {
            campaigns: self.promotions.iter().map(|promotion| promotion.campaign.clone()).collect(),
            times_ms: self.promotions.iter().map(|promotion| promotion.time_ms).collect(),
            keeps_measured: true,
        }
    }

    /// Adds the promoted tracks of a slate, and drops promotions that are older than seven days. Hold-outs count too, so
    /// that both groups reach the caps alike.
    ///
    /// # Errors
    /// The time is not in milliseconds, or a placement has no valid campaign.
    pub fn record(&mut self, slate: &Slate, now_ms: u64) -> Result<(), InvalidHistory> {
        check_time(now_ms)?;
        let mut added = Vec::new();
        for placement in slate.placements().chain(&slate.held_out) {
            added.push(Promotion::new(placement.campaign.clone(), now_ms, token_hash(&placement.token))?);
        }
        self.promotions.retain(|promotion| promotion.time_ms >= now_ms - WINDOW_MS);
        self.promoted_ms.retain(|time_ms| *time_ms >= now_ms - WINDOW_MS);
        self.add(added);
        Ok(())
    }

    /// Removes the placement with this token. Call it when you report the token as not used. Repeating it changes nothing.
    ///
    /// A placement that counts for lift stays, as a hold-out does, so that both groups reach the caps alike.
    pub fn record_not_used(&mut self, token: &[u8]) {
        if is_measured(token) {
            return;
        }
        let hash = token_hash(token);
        self.promotions.retain(|promotion| promotion.token_hash != hash);
    }

    /// Notes that the listener skipped a track, whether or not it was promoted. An invalid id is ignored.
    ///
    /// # Errors
    /// The time is not in milliseconds.
    pub fn record_skip(&mut self, track_id: &str, now_ms: u64) -> Result<(), InvalidHistory> {
        check_time(now_ms)?;
        if is_track_id(track_id) {
            let latest_ms = self.skipped_ms.entry(track_id.to_owned()).or_default();
            *latest_ms = now_ms.max(*latest_ms);
        }
        if self.skipped_ms.len() > SKIPS_MAX
            && let Some((oldest, _)) = self.skipped_ms.iter().min_by_key(|(_, time_ms)| **time_ms)
        {
            self.skipped_ms.remove(&oldest.clone());
        }
        Ok(())
    }

    /// Forgets earlier skips, and leaves earlier promotions out of [`History::promoted_recently`]. Those promotions still
    /// count for the frequency caps of their campaigns.
    pub fn forget(&mut self, promotions_before_ms: u64, skips_before_ms: u64) {
        self.recent_from_ms = promotions_before_ms;
        self.skipped_ms.retain(|_, time_ms| *time_ms >= skips_before_ms);
    }

    /// The text to store.
    #[expect(clippy::missing_panics_doc, reason = "numbers and strings always have JSON")]
    pub fn to_json(&self) -> String {
        let PromotionHistory { campaigns, times_ms, .. } = self.to_message();
        let stored = Stored {
            campaigns,
            times_ms,
            token_hashes: self.promotions.iter().map(|promotion| promotion.token_hash).collect(),
            recent_from_ms: self.recent_from_ms,
            skipped_ms: self.skipped_ms.clone(),
            promoted_ms: self.promoted_ms.clone(),
        };
        serde_json::to_string(&stored).expect("numbers and strings always have JSON")
    }

    /// Reads the result of [`History::to_json`], or the two fields of the former `ListenerHistory`. The promotions of the
    /// latter have no campaigns, so they count only toward [`History::promoted_recently`].
    ///
    /// # Errors
    /// The text is damaged.
    pub fn from_json(text: &str) -> Result<Self, InvalidHistory> {
        let stored: Stored = serde_json::from_str(text).map_err(|error| InvalidHistory(error.to_string()))?;
        let count = stored.campaigns.len();
        if stored.times_ms.len() != count || stored.token_hashes.len() != count {
            return Err(InvalidHistory("campaigns, times_ms and token_hashes must have the same length".into()));
        }
        let mut promotions = Vec::with_capacity(count);
        for (position, campaign) in stored.campaigns.into_iter().enumerate() {
            promotions.push(Promotion::new(campaign, stored.times_ms[position], stored.token_hashes[position])?);
        }
        for time_ms in &stored.promoted_ms {
            check_time(*time_ms)?;
        }
        let mut history =
            Self { recent_from_ms: stored.recent_from_ms, promoted_ms: stored.promoted_ms, ..Self::default() };
        history.add(promotions);
        for (track_id, time_ms) in &stored.skipped_ms {
            if !is_track_id(track_id) {
                return Err(InvalidHistory(format!("{track_id:?} is not the id of a track")));
            }
            history.record_skip(track_id, *time_ms)?;
        }
        Ok(history)
    }

    fn add(&mut self, promotions: Vec<Promotion>) {
        self.promotions.extend(promotions);
        self.promotions.sort_by_key(|promotion| promotion.time_ms);
        self.promotions.drain(..self.promotions.len().saturating_sub(PROMOTIONS_MAX));
    }
}

impl Promotion {
    fn new(campaign: String, time_ms: u64, token_hash: u32) -> Result<Self, InvalidHistory> {
        check_time(time_ms)?;
        if !(1..=CAMPAIGN_BYTES_MAX).contains(&campaign.len()) {
            return Err(InvalidHistory(format!("{campaign:?} is not the name of a campaign")));
        }
        Ok(Self { campaign, time_ms, token_hash })
    }
}

fn check_time(time_ms: u64) -> Result<(), InvalidHistory> {
    if !PLAUSIBLE_MS.contains(&time_ms) {
        return Err(InvalidHistory(format!("{time_ms} is not a time in UTC milliseconds")));
    }
    Ok(())
}

/// Whether a token counts for lift. `src/campaign/token.rs` has the layout.
fn is_measured(token: &[u8]) -> bool {
    token.len() == 64 && token[47] & 4 != 0
}

/// Four bytes tell one listener's placements apart, and cannot bill as a stored token could.
fn token_hash(token: &[u8]) -> u32 {
    let digest = Sha256::digest(token);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}
