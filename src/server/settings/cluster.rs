//! Settings on which all nodes of a cluster agree: the directory holds them, every node obeys it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use super::{DAY_MS, KEY_LEAD_MS, SettingsError, within};
use crate::documented::documented;
use andante_api::v1;
use andante_campaign::limits::{ALLOWANCE_LIFE_MAX_MS, HOLD_MAX_MS, LATE_WINDOW_MAX_MS};

/// Shortest skew margin: with less, ordinary clock corrections would make a clock untrusted.
const SKEW_MARGIN_MIN_MS: u64 = 100;
/// Longest skew margin: unused money stays reserved for as long.
pub const SKEW_MARGIN_MAX_MS: u64 = 60_000;
/// Longest close grace: after each change of leader unused money stays reserved for as long.
pub const CLOSE_GRACE_MAX_MS: u64 = 600_000;
/// Shortest retry window: with less, hardly any retry arrives in time.
const RETRY_WINDOW_MIN_MS: u64 = 1_000;
/// Longest retry window: bitmaps are kept for as long.
const RETRY_WINDOW_MAX_MS: u64 = DAY_MS;
/// Shortest time before healing: a restart takes seconds.
const HEAL_AFTER_MIN_MS: u64 = 5_000;
const HEAL_AFTER_MAX_MS: u64 = 7 * DAY_MS;

/// The values of a cluster that is not configured otherwise.
pub(super) const DEFAULT: ClusterSettings = ClusterSettings {
    skew_margin_ms: 5_000,
    close_grace_ms: 30_000,
    retry_window_ms: 600_000,
    heal_after_ms: 300_000,
    promoted_share: 1.0,
    skip_margin: 0.3,
    late_window_ms: 0,
    currency: Currency::UNNAMED,
};

/// The ISO 4217 code of the cluster's currency, if an operator has named it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Currency(Option<[u8; 3]>);

impl Currency {
    /// The currency of a cluster whose operator has not named one.
    pub const UNNAMED: Self = Self(None);
}

/// Reads three letters in any case. An empty text is [`Currency::UNNAMED`].
impl TryFrom<String> for Currency {
    type Error = &'static str;

    fn try_from(code: String) -> Result<Self, Self::Error> {
        match *code.to_ascii_uppercase().as_bytes() {
            [] => Ok(Self::UNNAMED),
            [a, b, c] if code.bytes().all(|letter| letter.is_ascii_alphabetic()) => Ok(Self(Some([a, b, c]))),
            _ => Err("must be a code of three letters, such as EUR or USD"),
        }
    }
}

impl From<Currency> for String {
    fn from(currency: Currency) -> Self {
        currency.0.into_iter().flatten().map(char::from).collect()
    }
}

documented! {
    /// Settings on which all nodes of a cluster agree. A shard's leader puts them into its commands, so that replicas
    /// never differ; leaders of different shards agree through the directory.
    #[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ClusterSettings {
        /// The largest difference between the nodes' clocks that the cluster tolerates. A larger margin keeps unused
        /// money reserved longer.
        pub skew_margin_ms: u64,
        /// How long a shard's new leader waits before it closes allowances. Keep it longer than the time for which
        /// clients retry an outcome.
        pub close_grace_ms: u64,
        /// How long after an allowance closes a repeated outcome still gets its original answer.
        pub retry_window_ms: u64,
        /// How long a node may be unreachable before its replicas are rebuilt on other nodes. 0 means never.
        pub heal_after_ms: u64,
        /// The largest share of a slate that may be promoted. With 0.2, a slate of 10 tracks gets at most 2 placements.
        /// If a request does not give the size of its slate, the share applies to its candidates.
        pub promoted_share: f64,
        /// A track is held back if its share of skips exceeds the usual share by more than this. With 0.3, and a usual
        /// share of 0.25, that is from 0.55 on. At 1 no track is held back.
        pub skip_margin: f64,
        /// The late window of new campaigns that do not set their own. With 0, a token stops billing after its hold time.
        pub late_window_ms: u64,
        /// The currency of all amounts, such as EUR. Reports show it. A change converts no amount.
        pub currency: Currency,
    }
}

impl Default for ClusterSettings {
    fn default() -> Self {
        DEFAULT
    }
}

impl ClusterSettings {
    /// Name and value of each numeric field. The names are the same in the configuration and in the API. Those that end
    /// in `_ms` are whole numbers, and the others are shares.
    pub fn fields(&self) -> [(&'static str, f64); 7] {
        [
            ("skew_margin_ms", self.skew_margin_ms as f64),
            ("close_grace_ms", self.close_grace_ms as f64),
            ("retry_window_ms", self.retry_window_ms as f64),
            ("heal_after_ms", self.heal_after_ms as f64),
            ("promoted_share", self.promoted_share),
            ("skip_margin", self.skip_margin),
            ("late_window_ms", self.late_window_ms as f64),
        ]
    }

    /// [`ClusterSettings::heal_after_ms`]; `None`: never.
    pub fn heal_after(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.heal_after_ms)).filter(|after| !after.is_zero())
    }

    /// Changes the field of this name; `false`: there is none.
    pub fn set(&mut self, field: &str, value: f64) -> bool {
        match field {
            "skew_margin_ms" => self.skew_margin_ms = value as u64,
            "close_grace_ms" => self.close_grace_ms = value as u64,
            "retry_window_ms" => self.retry_window_ms = value as u64,
            "heal_after_ms" => self.heal_after_ms = value as u64,
            "promoted_share" => self.promoted_share = value,
            "skip_margin" => self.skip_margin = value,
            "late_window_ms" => self.late_window_ms = value as u64,
            _ => return false,
        }
        true
    }

    /// Every field that is out of its limits.
    pub fn problems(&self) -> Vec<SettingsError> {
        let share = |field, value: f64| {
            let reason = || format!("must be above 0 and at most 1, but is {value}");
            if value > 0.0 && value <= 1.0 { Ok(()) } else { Err(SettingsError { field, reason: reason() }) }
        };
        let checked = [
            within("skew_margin_ms", self.skew_margin_ms, SKEW_MARGIN_MIN_MS, SKEW_MARGIN_MAX_MS),
            within("close_grace_ms", self.close_grace_ms, 0, CLOSE_GRACE_MAX_MS),
            within("retry_window_ms", self.retry_window_ms, RETRY_WINDOW_MIN_MS, RETRY_WINDOW_MAX_MS),
            match self.heal_after_ms {
                0 => Ok(()),
                after_ms => within("heal_after_ms", after_ms, HEAL_AFTER_MIN_MS, HEAL_AFTER_MAX_MS),
            },
            share("promoted_share", self.promoted_share),
            share("skip_margin", self.skip_margin),
            within("late_window_ms", self.late_window_ms, 0, LATE_WINDOW_MAX_MS),
        ];
        checked.into_iter().filter_map(Result::err).collect()
    }

    /// Checks each field's limits.
    ///
    /// # Errors
    /// The first field that is out of its limits.
    pub fn validate(&self) -> Result<(), SettingsError> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// How long a key opens delivery tokens after it minted for the last time, in milliseconds. Late windows add to
    /// this time.
    ///
    /// An isolated node does not learn of the switch and mints with the old key while it has allowances, at most for an
    /// allowance's life. Each token lives for at most the longest hold and can be settled until its allowance closes.
    /// Margin and grace determine that time; they count with their upper limits, since a dropped key does not come back
    /// when an operator raises them. The retry window counts with its current value: within it callers only learn again
    /// what became of a token. What closed under a shorter window is forgotten before its key is dropped, and a longer
    /// window does not bring it back.
    pub fn token_key_overlap_ms(&self) -> u64 {
        let settles_ms = ALLOWANCE_LIFE_MAX_MS + HOLD_MAX_MS + SKEW_MARGIN_MAX_MS + CLOSE_GRACE_MAX_MS;
        KEY_LEAD_MS + settles_ms + self.retry_window_ms
    }
}

/// Settings in the API.
impl From<ClusterSettings> for v1::ClusterSettings {
    fn from(settings: ClusterSettings) -> Self {
        let ClusterSettings { skew_margin_ms, close_grace_ms, retry_window_ms, heal_after_ms, late_window_ms, .. } =
            settings;
        let (promoted_share, skip_margin) = (Some(settings.promoted_share), Some(settings.skip_margin));
        let currency = settings.currency.into();
        Self {
            skew_margin_ms,
            close_grace_ms,
            retry_window_ms,
            heal_after_ms,
            promoted_share,
            skip_margin,
            late_window_ms,
            currency,
        }
    }
}

/// The settings that nodes before feature level 4 do not send get their defaults.
impl From<v1::ClusterSettings> for ClusterSettings {
    fn from(settings: v1::ClusterSettings) -> Self {
        let v1::ClusterSettings {
            skew_margin_ms, close_grace_ms, retry_window_ms, heal_after_ms, late_window_ms, ..
        } = settings;
        let promoted_share = settings.promoted_share.unwrap_or(DEFAULT.promoted_share);
        let skip_margin = settings.skip_margin.unwrap_or(DEFAULT.skip_margin);
        let currency = settings.currency.try_into().unwrap_or_default();
        Self {
            skew_margin_ms,
            close_grace_ms,
            retry_window_ms,
            heal_after_ms,
            promoted_share,
            skip_margin,
            late_window_ms,
            currency,
        }
    }
}

/// The cluster's settings and their version.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct VersionedSettings {
    /// The values.
    pub settings: ClusterSettings,
    /// Grows with each change; 0: not from the directory.
    pub revision: u64,
}

/// The cluster's settings in force on this node. A read is one load without a lock; read once for decisions that belong
/// together. Clones share the settings.
#[derive(Debug, Clone)]
pub struct SettingsInForce(Arc<InForce>);

#[derive(Debug)]
struct InForce {
    settings: ArcSwap<VersionedSettings>,
    confirmed: AtomicBool,
}

impl SettingsInForce {
    /// Settings from this node's copy of the directory, which may be stale.
    pub fn new(settings: VersionedSettings) -> Self {
        Self(Arc::new(InForce { settings: ArcSwap::from_pointee(settings), confirmed: AtomicBool::new(false) }))
    }

    /// Settings that never change, for a node that does not follow the directory.
    pub fn fixed(settings: ClusterSettings) -> Self {
        let fixed = Self::new(VersionedSettings { settings, revision: 0 });
        fixed.confirm();
        fixed
    }

    /// The values.
    pub fn get(&self) -> ClusterSettings {
        self.versioned().settings
    }

    /// The values and their version.
    pub fn versioned(&self) -> VersionedSettings {
        **self.0.settings.load()
    }

    /// Replaces the settings by newer ones; `false`: those given are not newer, and nothing changed.
    pub fn advance(&self, to: VersionedSettings) -> bool {
        let before = self.0.settings.rcu(|now| if to.revision > now.revision { Arc::new(to) } else { now.clone() });
        to.revision > before.revision
    }

    /// Whether the directory's leader has confirmed since the start of this node that the settings are current. Until
    /// then the node does nothing irreversible by them: it closes, forgets and purges nothing, and drops no key.
    pub fn confirmed(&self) -> bool {
        self.0.confirmed.load(Ordering::Acquire)
    }

    /// The settings are current.
    pub fn confirm(&self) {
        self.0.confirmed.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_has_limits_and_an_error_names_both() {
        assert_eq!(ClusterSettings::default().validate(), Ok(()));
        let limits = [
            ("skew_margin_ms", 100, 60_000),
            ("close_grace_ms", 0, 600_000),
            ("retry_window_ms", 1_000, 24 * 3_600_000),
            ("heal_after_ms", 5_000, 7 * 24 * 3_600_000),
        ];
        assert_eq!(limits.map(|(field, ..)| field), ClusterSettings::default().fields().map(|(field, _)| field)[..4]);
        for (field, min, max) in limits {
            let with = |value: u64| {
                let mut settings = ClusterSettings::default();
                assert!(settings.set(field, value as f64));
                settings.validate().map_err(|error| error.to_string())
            };
            assert_eq!((with(min), with(max)), (Ok(()), Ok(())), "{field}");
            for bad in [max + 1, u64::MAX].into_iter().chain(u64::checked_sub(min, 1)) {
                assert_eq!(
                    with(bad),
                    Err(format!("settings.{field}: must be from {min} ms to {max} ms, but is {bad} ms"))
                );
            }
        }
    }

    #[test]
    fn all_bad_fields_are_told_and_unknown_ones_set_nothing() {
        let bad = ClusterSettings {
            late_window_ms: LATE_WINDOW_MAX_MS + 1,
            skew_margin_ms: 0,
            close_grace_ms: 600_001,
            retry_window_ms: 0,
            heal_after_ms: 1,
            promoted_share: 0.0,
            skip_margin: 1.01,
            currency: Currency::UNNAMED,
        };
        let fields: Vec<_> = bad.problems().into_iter().map(|problem| problem.field).collect();
        assert_eq!(fields, bad.fields().map(|(field, _)| field));
        let mut same = bad;
        assert!(!same.set("tick_ms", 1.0) && same == bad);
    }

    #[test]
    fn no_change_within_the_limits_lets_a_key_go_while_its_tokens_may_be_settled() {
        let settles_ms = |settings: ClusterSettings| {
            ALLOWANCE_LIFE_MAX_MS + HOLD_MAX_MS + settings.skew_margin_ms + settings.close_grace_ms
        };
        let with = |skew_margin_ms, close_grace_ms| ClusterSettings {
            skew_margin_ms,
            close_grace_ms,
            retry_window_ms: 1_000,
            ..ClusterSettings::default()
        };
        let (largest, smallest) = (with(60_000, 600_000), with(100, 0));
        // It was dropped by the smallest settings; then they became the largest.
        assert!(smallest.token_key_overlap_ms() >= settles_ms(largest) + KEY_LEAD_MS);
    }

    #[test]
    fn older_settings_never_replace_newer_ones() {
        let versioned = |skew_margin_ms, revision| VersionedSettings {
            settings: ClusterSettings { skew_margin_ms, ..ClusterSettings::default() },
            revision,
        };
        let in_force = SettingsInForce::new(versioned(1_000, 5));
        let reader = in_force.clone();
        assert!(!in_force.confirmed());
        assert!(!in_force.advance(versioned(2_000, 4)) && !in_force.advance(versioned(2_000, 5)));
        assert_eq!(reader.versioned(), versioned(1_000, 5));
        assert!(in_force.advance(versioned(2_000, 6)));
        in_force.confirm();
        assert!(reader.confirmed() && reader.get().skew_margin_ms == 2_000);
    }
}
