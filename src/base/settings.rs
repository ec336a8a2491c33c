//! What operators may tune, with limits. The docs of the fields are also the help texts for operators.
//!
//! [`Settings`] belong to a node. Those that must be the same on all nodes are [`ClusterSettings`]: the directory holds
//! them, and every node obeys it.

mod cluster;
pub mod stored;

use serde::{Deserialize, Serialize};

use crate::documented::documented;
use andante_campaign::limits::{ALLOWANCE_LIFE_MAX_MS, ALLOWANCE_LIFE_MIN_MS};

pub use cluster::{
    BySurface, CLOSE_GRACE_MAX_MS, ClusterSetting, ClusterSettings, Currency, FREQUENCY_CAP, Kind, LISTENER_COST_LIMIT,
    SKEW_MARGIN_MAX_MS, SettingsInForce, Value, VersionedSettings,
};

/// Time between publishing a key for placement tokens and minting with it: every node that can be reached has the key
/// long before.
pub const KEY_LEAD_MS: u64 = 60_000;

const DAY_MS: u64 = 24 * 3_600_000;

documented! {
    /// Settings of pacing, allowances and limits, as a node is configured. Best the same on all nodes of a cluster.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Settings {
        /// How often a shard's leader does its periodic work, such as granting and closing allowances. With a shorter
        /// time, pacing reacts sooner and the node writes more.
        pub tick_ms: u64,
        /// The cluster's `skew_margin_ms` until the cluster has one.
        pub skew_margin_ms: u64,
        /// The cluster's `close_grace_ms` until the cluster has one.
        pub close_grace_ms: u64,
        /// The cluster's `retry_window_ms` until the cluster has one.
        pub retry_window_ms: u64,
        /// The longest time for which a node hands out tokens from one allowance. A shorter time returns unused money
        /// sooner, but campaigns with little traffic need new allowances more often.
        pub allowance_life_max_ms: u64,
        /// How long an ended campaign is kept before it is removed automatically. The default is 90 days.
        pub purge_after_ms: u64,
        /// The cluster's `promoted_share` until the cluster has one.
        pub promoted_share: f64,
        /// The cluster's `skip_margin` until the cluster has one.
        pub skip_margin: f64,
        /// The node refuses to create campaigns once the cluster has this many. The limit protects the node's memory.
        pub max_campaigns: u64,
        /// The most rows of the node's counts for forecasts. A track has one row for each surface on which it is a
        /// candidate, and rare tracks give way. A row takes about 160 bytes of memory. 0 turns the counting off.
        pub forecast_rows: u64,
        /// The maximum number of score requests that the node handles at once. It refuses further ones. Slates that wait for tokens have a
        /// separate limit of the same size.
        pub max_scores_in_flight: u32,
        /// The maximum number of outcome events that the node handles at once. It refuses further ones. Each takes
        /// about 200 bytes of memory.
        pub max_events_in_flight: u32,
        /// If a campaign's actor fails this many times within `restart_window_ms`, the campaign is quarantined and
        /// stops delivering.
        pub max_restarts: u32,
        /// The period in which failures count towards `max_restarts`.
        pub restart_window_ms: u64,
        /// A shard writes a snapshot and shortens its log after this many log entries. A lower number causes more disk
        /// writes but makes rebuilding from the log faster.
        pub snapshot_every_entries: u64,
        /// The node refuses new campaigns while its disk has less free space than this. The default is 512 MiB, and 0
        /// turns the check off.
        pub min_free_bytes: u64,
        /// The cluster's `heal_after_ms` until the cluster has one.
        pub heal_after_ms: u64,
        /// How often the key that signs placement tokens is replaced. A shorter time limits the damage from a leaked
        /// key. It must be at least twice the time for which an old key stays valid. The default is 30 days.
        pub token_key_rotation_ms: u64,
        /// The deadline of a `GetScores` call if the caller sets none.
        pub score_deadline_ms: u64,
        /// The deadline of reports and of quick management calls, if the caller sets none.
        pub report_deadline_ms: u64,
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            tick_ms: 100,
            skew_margin_ms: cluster::DEFAULT.skew_margin_ms,
            close_grace_ms: cluster::DEFAULT.close_grace_ms,
            retry_window_ms: cluster::DEFAULT.retry_window_ms,
            allowance_life_max_ms: ALLOWANCE_LIFE_MAX_MS,
            purge_after_ms: 90 * DAY_MS,
            promoted_share: cluster::DEFAULT.promoted_share,
            skip_margin: cluster::DEFAULT.skip_margin,
            max_campaigns: 1_000_000,
            forecast_rows: 500_000,
            max_scores_in_flight: 1_024,
            max_events_in_flight: 65_536,
            max_restarts: 5,
            restart_window_ms: 60_000,
            snapshot_every_entries: 50_000,
            min_free_bytes: 512 << 20,
            heal_after_ms: cluster::DEFAULT.heal_after_ms,
            token_key_rotation_ms: 30 * DAY_MS,
            score_deadline_ms: 250,
            report_deadline_ms: 5_000,
        }
    }
}

/// A setting out of its limits.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("settings.{field}: {reason}")]
pub struct SettingsError {
    /// The field.
    pub field: &'static str,
    /// The limit, in words.
    pub reason: String,
}

fn within(field: &'static str, value: u64, min: u64, max: u64) -> Result<(), SettingsError> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let unit = if field.ends_with("_ms") { " ms" } else { "" };
    Err(SettingsError { field, reason: format!("must be from {min}{unit} to {max}{unit}, but is {value}{unit}") })
}

impl Settings {
    /// Checks each field's limits and the relations between them.
    ///
    /// # Errors
    /// The first field that is out of its limits.
    pub fn validate(&self) -> Result<(), SettingsError> {
        within("tick_ms", self.tick_ms, 10, 1_000)?;
        self.cluster().validate()?;
        let life_max_ms = self.allowance_life_max_ms;
        within("allowance_life_max_ms", life_max_ms, ALLOWANCE_LIFE_MIN_MS, ALLOWANCE_LIFE_MAX_MS)?;
        within("purge_after_ms", self.purge_after_ms, 60_000, 3_650 * DAY_MS)?;
        within("max_campaigns", self.max_campaigns, 1, 10_000_000)?;
        within("forecast_rows", self.forecast_rows, 0, 100_000_000)?;
        within("max_scores_in_flight", self.max_scores_in_flight.into(), 1, 1 << 20)?;
        within("max_events_in_flight", self.max_events_in_flight.into(), 1_000, 1 << 24)?;
        within("max_restarts", self.max_restarts.into(), 1, 1_000)?;
        within("restart_window_ms", self.restart_window_ms, 1_000, DAY_MS)?;
        within("snapshot_every_entries", self.snapshot_every_entries, 10, 10_000_000)?;
        within("min_free_bytes", self.min_free_bytes, 0, 1 << 50)?;
        // With shorter rotations old keys would pile up.
        let rotation_min_ms = 2 * self.cluster().token_key_overlap_ms();
        within("token_key_rotation_ms", self.token_key_rotation_ms, rotation_min_ms, 3_650 * DAY_MS)?;
        within("score_deadline_ms", self.score_deadline_ms, 1, 60_000)?;
        within("report_deadline_ms", self.report_deadline_ms, 1, 600_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        assert_eq!(Settings::default().validate(), Ok(()));
    }

    #[test]
    fn an_error_names_the_field_and_its_limits() {
        let settings = Settings { tick_ms: 5, ..Settings::default() };
        let error = settings.validate().unwrap_err();
        assert_eq!(error.to_string(), "settings.tick_ms: must be from 10 ms to 1000 ms, but is 5 ms");
    }

    #[test]
    fn a_share_that_is_no_number_is_refused() {
        let settings = Settings { promoted_share: f64::NAN, ..Settings::default() };
        assert_eq!(settings.validate().unwrap_err().field, "promoted_share");
    }
}
