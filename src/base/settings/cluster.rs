//! Settings on which all nodes of a cluster agree: the directory holds them, every node obeys it.

mod setting;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use serde::Serialize;

pub use self::setting::{BySurface, ClusterSetting, Currency, Kind, Value};
use self::setting::{Field, cluster_settings};
use super::{DAY_MS, KEY_LEAD_MS, Settings, SettingsError};
use crate::{documented::meaning, feature::SAFE_DEFAULTS, records};
use andante_api::v1;
pub use andante_campaign::limits::SKEW_MARGIN_MAX_MS;
use andante_campaign::limits::{ALLOWANCE_LIFE_MAX_MS, FREQUENCY_CAP_MAX, HOLD_MAX_MS, LATE_WINDOW_MAX_MS};
use andante_campaign::listener_cost::{DISPLACED_SHARE_DEFAULT, Limits};
use andante_cluster::host::Balancing;

/// Shortest skew margin: with less, ordinary clock corrections would make a clock untrusted.
const SKEW_MARGIN_MIN_MS: u64 = 100;
/// Longest close grace: after each change of leader unused money stays reserved for as long.
pub const CLOSE_GRACE_MAX_MS: u64 = 600_000;
/// Shortest retry window: with less, hardly any retry arrives in time.
const RETRY_WINDOW_MIN_MS: u64 = 1_000;
/// Longest retry window: bitmaps are kept for as long.
const RETRY_WINDOW_MAX_MS: u64 = DAY_MS;
/// Shortest time before healing: a restart takes seconds.
const HEAL_AFTER_MIN_MS: u64 = 5_000;
const HEAL_AFTER_MAX_MS: u64 = 7 * DAY_MS;
/// The shortest time before a rebalance. The balancer needs several measurements, and takes one a second at most.
const BALANCE_AFTER_MIN_MS: u64 = 5_000;
const LISTENER_CAP_MAX: u64 = 1_000_000;
/// A new cluster's limit on listener cost.
pub const LISTENER_COST_LIMIT: f64 = 0.01;
/// A new cluster's frequency cap. Its window is a day.
pub const FREQUENCY_CAP: u32 = 3;
/// A new cluster's late window. It covers daily play logs, and phones that are offline for some days.
const LATE_WINDOW_MS: u64 = 7 * DAY_MS;

cluster_settings! {
    /// The largest difference between the nodes' clocks that the cluster tolerates. A larger margin keeps unused
    /// money reserved longer.
    skew_margin_ms: u64 = 5_000,
        number: 1, kind: Kind::Time(SKEW_MARGIN_MIN_MS, SKEW_MARGIN_MAX_MS), level: 2,
        configured: skew_margin_ms;

    /// How long a shard's new leader waits before it closes allowances. Keep it longer than the time for which
    /// clients retry an outcome.
    close_grace_ms: u64 = 30_000,
        number: 2, kind: Kind::Time(0, CLOSE_GRACE_MAX_MS), level: 2, configured: close_grace_ms;

    /// How long after an allowance closes a repeated outcome still gets its original answer.
    retry_window_ms: u64 = 600_000,
        number: 3, kind: Kind::Time(RETRY_WINDOW_MIN_MS, RETRY_WINDOW_MAX_MS), level: 2,
        configured: retry_window_ms;

    /// How long a node may be unreachable before its replicas are rebuilt on other nodes. 0 means never.
    heal_after_ms: u64 = 300_000,
        number: 4, kind: Kind::TimeOrNever(HEAL_AFTER_MIN_MS, HEAL_AFTER_MAX_MS), level: 2,
        configured: heal_after_ms;

    /// How long an imbalance must last until the cluster rebalances itself, such as 10m. 0 means never.
    balance_after_ms: u64 = 0,
        number: 13, kind: Kind::TimeOrNever(BALANCE_AFTER_MIN_MS, DAY_MS), level: 5;

    /// The zones in which a rebalance puts the shards' leaders, such as east-1,east-2. With none, all nodes lead.
    leader_zones: Vec<String> = Vec::new(),
        number: 14, kind: Kind::Zones, level: 5;

    /// The largest share of a slate that may be promoted. With 0.2, a slate of 10 tracks gets at most 2 placements.
    promoted_share: f64 = 1.0,
        number: 5, kind: Kind::Share, level: 4, configured: promoted_share;

    /// A track is held back if its share of skips exceeds the usual share by more than this. With 0.3, and a usual
    /// share of 0.25, that is from 0.55 on. At 1 no track is held back.
    skip_margin: f64 = 0.3,
        number: 6, kind: Kind::Share, level: 4, configured: skip_margin;

    /// The largest share of their slates' relevance that promotion may cost the listeners of each surface, such as
    /// 0.01. 0 means no limit.
    listener_cost_limit: f64 = 0.0,
        number: 9, kind: Kind::ShareOrNone, level: 5;

    /// Limits that replace `listener_cost_limit` on single surfaces, such as radio:0.02,mix:0.005.
    surface_cost_limits: BySurface = BySurface::new(),
        number: 10, kind: Kind::BySurface, level: 5;

    /// The largest share of the slates' unprotected tracks that promotion may displace, on each surface that has a
    /// limit on listener cost.
    displaced_share_limit: f64 = DISPLACED_SHARE_DEFAULT,
        number: 15, kind: Kind::Share, level: 6;

    /// The most promoted tracks that one listener gets from all campaigns, in the period for which the ranker counts
    /// them. 0 means no limit.
    listener_cap: u64 = 0,
        number: 11, kind: Kind::CountOrNone(LISTENER_CAP_MAX), level: 5;

    /// Whether promotion leaves the tracks of other running campaigns in their slates. Without this, campaigns pay to
    /// displace each other.
    protect_rivals: bool = true,
        number: 12, kind: Kind::Switch, level: 5;

    /// The late window of new campaigns that do not set their own. With 0, a token stops billing after its hold time.
    late_window_ms: u64 = 0,
        number: 8, kind: Kind::Window(LATE_WINDOW_MAX_MS), level: 4;

    /// The currency of all amounts, such as EUR. Reports show it. Once money is billed, a change needs
    /// --correct-currency.
    currency: Currency = Currency::UNNAMED,
        number: 7, kind: Kind::Currency, level: 4;

    /// The frequency cap of new campaigns that do not set their own, and the highest one that a label may choose unless
    /// its terms say otherwise. 0 means none.
    frequency_cap: u64 = 0,
        number: 17, kind: Kind::CountOrNone(FREQUENCY_CAP_MAX as u64), level: SAFE_DEFAULTS;

    /// Whether an owner with an access token or a sign-on group always has terms, and begins with a credit limit of 0. An
    /// owner with terms of its own then cannot promote a track that the register gives to another owner.
    restrict_labels: bool = false,
        number: 18, kind: Kind::Switch, level: SAFE_DEFAULTS;
}

/// What the settings mean if a stored record, a backup or a message lacks them. These values never change. A new cluster
/// stores [other ones](ClusterSettings::with_safe_defaults).
impl Default for ClusterSettings {
    fn default() -> Self {
        DEFAULT
    }
}

impl ClusterSettings {
    /// These settings with the values that a new cluster stores. A limit that is already set keeps its value.
    pub fn with_safe_defaults(mut self) -> Self {
        if self.late_window_ms == 0 {
            self.late_window_ms = LATE_WINDOW_MS;
        }
        if self.listener_cost_limit == 0.0 {
            self.listener_cost_limit = LISTENER_COST_LIMIT;
        }
        if self.frequency_cap == 0 {
            self.frequency_cap = FREQUENCY_CAP.into();
        }
        self.restrict_labels = true;
        self
    }

    /// The safe defaults that a cluster from before feature level 9 lacks, with their values. Once `restrict_labels` is on,
    /// the cluster has had all of them, so any other value is the operator's choice.
    pub fn missing_defaults(&self) -> Vec<(&'static ClusterSetting, Value)> {
        if self.restrict_labels {
            return Vec::new();
        }
        let safe = self.clone().with_safe_defaults();
        let missing = Self::TABLE.iter().filter(|setting| setting.get(self) != setting.get(&safe));
        missing.map(|setting| (setting, setting.get(&safe))).collect()
    }

    /// [`ClusterSettings::frequency_cap`], in the type that a campaign has for it.
    pub fn default_frequency_cap(&self) -> u32 {
        u32::try_from(self.frequency_cap).unwrap_or(FREQUENCY_CAP_MAX)
    }

    /// [`ClusterSettings::heal_after_ms`]; `None`: never.
    pub fn heal_after(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.heal_after_ms)).filter(|after| !after.is_zero())
    }

    /// [`ClusterSettings::balance_after_ms`] and [`ClusterSettings::leader_zones`].
    pub fn balancing(&self) -> Balancing {
        let after = Some(Duration::from_millis(self.balance_after_ms)).filter(|after| !after.is_zero());
        Balancing { after, leader_zones: self.leader_zones.iter().cloned().collect() }
    }

    /// The limit on the listener cost of a surface, if it has one.
    pub fn cost_limit(&self, surface: &str) -> Option<f64> {
        self.surface_cost_limits
            .get(surface)
            .copied()
            .or((self.listener_cost_limit > 0.0).then_some(self.listener_cost_limit))
    }

    /// What promotion may take on a surface, if that is limited.
    pub fn limits(&self, surface: &str) -> Option<Limits> {
        self.cost_limit(surface).map(|cost| Limits { cost, displaced_share: self.displaced_share_limit })
    }

    /// Every field that is out of its limits.
    pub fn problems(&self) -> Vec<SettingsError> {
        Self::TABLE.iter().filter_map(|setting| setting.check(setting.get(self)).err()).collect()
    }

    /// The settings that a cluster with these settings has after it has restored a backup. It keeps only those that
    /// concern its own machines.
    pub fn restored(self, backup: &Self) -> Self {
        let Self { heal_after_ms, balance_after_ms, leader_zones, .. } = self;
        Self { heal_after_ms, balance_after_ms, leader_zones, ..backup.clone() }
    }

    /// Checks each field's limits.
    ///
    /// # Errors
    /// The first field that is out of its limits.
    pub fn validate(&self) -> Result<(), SettingsError> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// How long a key opens placement tokens after it minted for the last time, in milliseconds. Late windows add to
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

/// A setting that the message lacks gets its default. Older nodes do not send the settings of later feature levels.
impl From<v1::ClusterSettings> for ClusterSettings {
    fn from(message: v1::ClusterSettings) -> Self {
        let mut settings = DEFAULT;
        for setting in Self::TABLE {
            if let Ok(Some(value)) = setting.in_api(&message) {
                setting.set(&mut settings, value);
            }
        }
        settings
    }
}

/// The cluster's settings and their version.
#[derive(Debug, Clone, PartialEq)]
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
        VersionedSettings::clone(&self.load())
    }

    /// The same without a copy, for the score path. Do not keep the guard across an await.
    pub fn load(&self) -> arc_swap::Guard<Arc<VersionedSettings>> {
        self.0.settings.load()
    }

    /// Replaces the settings by newer ones; `false`: those given are not newer, and nothing changed.
    pub fn advance(&self, to: VersionedSettings) -> bool {
        let to = Arc::new(to);
        let before = self.0.settings.rcu(|now| if to.revision > now.revision { &to } else { now }.clone());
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
    use std::collections::BTreeSet;

    use prost::Message as _;

    use super::*;

    #[test]
    fn every_field_has_limits_and_an_error_names_both() {
        assert_eq!(ClusterSettings::default().validate(), Ok(()));
        let limits = [
            ("skew_margin_ms", 100, 60_000),
            ("close_grace_ms", 0, 600_000),
            ("retry_window_ms", 1_000, 24 * 3_600_000),
            ("heal_after_ms", 5_000, 7 * 24 * 3_600_000),
            ("balance_after_ms", 5_000, 24 * 3_600_000),
        ];
        for ((field, min, max), setting) in limits.into_iter().zip(ClusterSettings::TABLE) {
            let with = |value: u64| {
                let mut settings = ClusterSettings::default();
                setting.set(&mut settings, Value::Whole(value));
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
    fn all_bad_fields_are_told() {
        let bad = ClusterSettings {
            late_window_ms: LATE_WINDOW_MAX_MS + 1,
            skew_margin_ms: 0,
            close_grace_ms: 600_001,
            retry_window_ms: 0,
            heal_after_ms: 1,
            promoted_share: 0.0,
            skip_margin: 1.01,
            ..DEFAULT
        };
        let fields: Vec<_> = bad.problems().into_iter().map(|problem| problem.field).collect();
        let expected =
            "skew_margin_ms close_grace_ms retry_window_ms heal_after_ms promoted_share skip_margin late_window_ms";
        assert_eq!(fields.join(" "), expected);
    }

    #[test]
    fn the_table_has_every_field_of_the_api_with_its_number() {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes");
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let message = messages.find(|message| message.name() == "ClusterSettings").expect("is in the contract");
        let fields: BTreeSet<_> = message.field.iter().map(|field| (field.name(), field.number())).collect();
        assert_eq!(fields, ClusterSettings::TABLE.iter().map(|setting| (setting.name, setting.number)).collect());
    }

    #[test]
    fn what_an_older_node_sends_or_stores_for_a_later_setting_means_its_default() {
        for setting in ClusterSettings::TABLE.iter().filter(|setting| setting.level > 2) {
            for given in [setting.in_api(&Default::default()), setting.in_record(&Default::default())] {
                let is_default = given.expect("is valid").is_none_or(|value| value == setting.get(&DEFAULT));
                assert!(is_default, "{} must be `optional` in both .proto files", setting.name);
            }
        }
    }

    #[test]
    fn a_restore_keeps_only_the_settings_for_the_clusters_own_machines() {
        let machines =
            ClusterSettings { heal_after_ms: 0, balance_after_ms: 60_000, leader_zones: vec!["a".into()], ..DEFAULT };
        let own =
            ClusterSettings { listener_cost_limit: 0.01, promoted_share: 0.2, late_window_ms: 5, ..machines.clone() };
        let backup = ClusterSettings { skip_margin: 0.9, heal_after_ms: 5_000, ..DEFAULT };
        assert_eq!(own.restored(&backup), ClusterSettings { skip_margin: 0.9, ..machines });
    }

    #[test]
    fn a_surface_has_its_own_limit_or_that_of_the_cluster() {
        let with = |surface: &str, limit| ClusterSettings {
            surface_cost_limits: [(surface.into(), limit)].into(),
            listener_cost_limit: 0.01,
            ..DEFAULT
        };
        assert_eq!(["mix", "radio"].map(|surface| with("mix", 1.0).cost_limit(surface)), [Some(1.0), Some(0.01)]);
        assert_eq!((DEFAULT.cost_limit("mix"), with("mix", 1.0).validate()), (None, Ok(())));
        for wrong in [with("mix", 0.0), with("mix", f64::NAN), with("Mix", 0.5)] {
            assert_eq!(wrong.validate().map_err(|error| error.field), Err("surface_cost_limits"));
        }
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
        let largest = with(60_000, 600_000);
        let smallest = with(100, 0);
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
