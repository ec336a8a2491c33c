//! The cluster's settings in the directory: written by the first node, obeyed by all, changed by operators.
//!
//! - A node that finds none in the directory writes those of its configuration; of several such nodes the first wins.
//! - While the directory lacks a setting of a later feature level, each node uses its own value. When the cluster
//!   reaches that level, the first node writes its value in the same way.
//! - Every node follows the directory. Actors and clock read [`SettingsInForce`] for every decision.
//! - A node that was down may have missed a change. [`SettingsInForce::confirmed`] says whether the directory's leader
//!   has confirmed its settings since its start.

use std::{collections::BTreeSet, sync::Arc};

use andante_base::{
    directory_setting, feature,
    metrics::Metrics,
    records,
    settings::{
        ClusterSettings, SettingsError, SettingsInForce, VersionedSettings,
        stored::{SETTING, find},
    },
};
use andante_cluster::{
    directory::Directory,
    host::{Host, SettingError},
};
use andante_router::topology::Topology;
use anyhow::Context as _;
use prost::Message as _;
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, sleep},
};

/// Time for the directory's leader to confirm that this node's copy is current; then the node tries again.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the next try.
const CONFIRM_PAUSE: Duration = Duration::from_secs(1);

/// Why settings were not changed.
#[derive(Debug, thiserror::Error)]
pub enum SettingsChangeError {
    /// Values are out of their limits; nothing changed.
    #[error("{} settings are outside their limits", .0.len())]
    Invalid(Vec<SettingsError>),
    /// Some nodes may run programs that obey only their own configuration; nothing changed. Upgrade them.
    #[error(
        "the cluster's feature level is {level}. These settings can be changed from level {needed} on. {}",
        andante_base::feature::FINISH_UPGRADE
    )]
    FeatureLevel {
        /// The cluster's.
        level: u32,
        /// The level that the change needs.
        needed: u32,
    },
    /// The settings have changed since the caller read them; nothing changed. Read them again.
    #[error("the cluster's settings have changed since they were read")]
    Stale {
        /// Their current version.
        revision: u64,
    },
    /// The directory's settings are missing or invalid; nothing changed.
    #[error("the cluster's settings in the directory can't be used: {0}")]
    Unusable(String),
    /// The directory's answer.
    #[error(transparent)]
    Setting(#[from] SettingError),
}

fn encode(settings: ClusterSettings) -> Vec<u8> {
    records::ClusterSettings::from(settings).encode_to_vec()
}

fn found(directory: &Directory, own: ClusterSettings) -> anyhow::Result<Option<VersionedSettings>> {
    find(directory, own).context("the cluster's settings in the directory can't be used")
}

/// Whether the directory lacks a setting whose feature level the cluster has reached.
fn is_incomplete(directory: &Directory) -> bool {
    let stored = directory.settings.get(SETTING).map(|setting| records::ClusterSettings::decode(setting.value.clone()));
    let mut due = ClusterSettings::TABLE.iter().filter(|setting| setting.level <= feature::level(directory));
    matches!(stored, Some(Ok(stored)) if due.any(|setting| setting.in_record(&stored) == Ok(None)))
}

/// Writes this node's values whenever the directory lacks some. Returns when the host stops.
async fn complete(host: &Host, in_force: &SettingsInForce) {
    let mut directory = host.directory();
    while directory.wait_for(|directory| is_incomplete(directory)).await.is_ok() {
        if let Err(error) = change(host, in_force.get(), |_| {}, None, Instant::now() + CONFIRM_TIMEOUT).await {
            tracing::debug!(%error, "the settings of the cluster's new feature level could not be stored yet");
        }
        sleep(CONFIRM_PAUSE).await;
    }
}

/// Reads the cluster's settings. Writes the configured ones first if there are none.
pub(super) async fn load_or_create(
    host: &Host,
    configured: ClusterSettings,
    deadline: Instant,
) -> anyhow::Result<VersionedSettings> {
    if let Some(there) = found(&host.directory().borrow(), configured.clone())? {
        return Ok(there);
    }
    let revision = match host.put_setting(SETTING, Some(encode(configured.clone()).into()), Some(0), deadline).await {
        // Another node was first: its settings count.
        Ok(revision) | Err(SettingError::Mismatch { revision }) => revision,
        Err(error) => return Err(error).context("the cluster's settings could not be stored"),
    };
    directory_setting::catch_up(host, SETTING, revision, deadline).await;
    found(&host.directory().borrow(), configured)?.context("the cluster's settings did not arrive in time")
}

/// The cluster's settings in a node's configuration.
pub(super) struct Configured {
    /// The values.
    pub(super) settings: ClusterSettings,
    /// The keys that were set. A value other than the default counts as set.
    pub(super) set_keys: BTreeSet<String>,
}

/// The configured values that the cluster's settings overrule, as text for operators.
fn overruled(configured: &Configured, in_force: ClusterSettings) -> Option<String> {
    let Configured { settings, set_keys } = configured;
    let overruled = ClusterSettings::TABLE.iter().filter_map(|setting| {
        let field = setting.name;
        let own = setting.get(settings);
        let actual = setting.get(&in_force);
        let is_set = own != setting.get(&ClusterSettings::default()) || set_keys.contains(&format!("settings.{field}"));
        (is_set && own != actual).then_some((field, own, actual))
    });
    let overruled: Vec<_> = overruled.collect();
    if overruled.is_empty() {
        return None;
    }
    let differences: Vec<String> = overruled
        .iter()
        .map(|(field, own, actual)| format!("settings.{field} is {own} on this node, but the cluster uses {actual}"))
        .collect();
    let flags: String = overruled.iter().map(|(field, own, _)| format!(" --set {field}={own}")).collect();
    Some(format!("{}; `andante cluster settings{flags}` would change that for all nodes", differences.join(", ")))
}

/// Follows the directory. Once the settings are confirmed to be current, warns about those that overrule the
/// configuration.
pub(super) fn start(
    host: Arc<Host>,
    topology: Arc<Topology>,
    metrics: Arc<Metrics>,
    in_force: SettingsInForce,
    configured: Configured,
) -> JoinHandle<()> {
    host.clone().tasks().vital("cluster_settings", async move {
        let mut directory = host.directory();
        let mut confirmed = Box::pin(until_current(&host));
        let mut completing = Box::pin(complete(&host, &in_force));
        loop {
            apply(&host, &topology, &metrics, &in_force, &directory.borrow_and_update().clone());
            tokio::select! {
                changed = directory.changed() => if changed.is_err() {
                    return;
                },
                () = &mut completing => return,
                () = &mut confirmed, if !in_force.confirmed() => {
                    // Missed changes have arrived by now.
                    apply(&host, &topology, &metrics, &in_force, &directory.borrow_and_update().clone());
                    in_force.confirm();
                    if let Some(overruled) = overruled(&configured, in_force.get()) {
                        tracing::warn!("the cluster's settings overrule this node's configuration: {overruled}");
                    }
                }
            }
        }
    })
}

/// Returns when this node's copy of the directory has everything that was acknowledged before the call.
async fn until_current(host: &Host) {
    while let Err(error) = host.read_directory(Instant::now() + CONFIRM_TIMEOUT).await {
        tracing::warn!(%error, "the cluster's settings are not confirmed yet, so this node closes no allowance and deletes nothing");
        sleep(CONFIRM_PAUSE).await;
    }
}

/// Obeys the directory's settings from now on, if they are newer.
pub(super) fn apply(
    host: &Host,
    topology: &Topology,
    metrics: &Metrics,
    in_force: &SettingsInForce,
    directory: &Directory,
) {
    match found(directory, in_force.get()) {
        Ok(Some(there)) if in_force.advance(there.clone()) => {
            tracing::info!(settings = ?there.settings, "the cluster's settings have changed");
            // Another task may have applied newer ones meanwhile.
            let in_force = in_force.get();
            metrics.set_cluster_settings(&in_force);
            host.set_heal_after(in_force.heal_after());
            host.set_balancing(in_force.balancing());
            // Due times depend on them.
            topology.shards.iter().for_each(|shard| shard.mark_due_dirty());
        }
        Ok(_) => {}
        Err(error) => tracing::error!(
            error = format!("{error:#}"),
            "the directory's settings are unusable; the old ones stay in force"
        ),
    }
}

/// Changes the settings, based on `expected_revision` (`None`: on any). A change that is already in force succeeds with
/// any revision, so that one whose answer was lost can be repeated. `own` are the settings in force on this node.
pub(super) async fn change(
    host: &Host,
    own: ClusterSettings,
    change: impl Fn(&mut ClusterSettings),
    expected_revision: Option<u64>,
    deadline: Instant,
) -> Result<VersionedSettings, SettingsChangeError> {
    let changed = directory_setting::change(host, SETTING, deadline, |directory| {
        let level = directory.cluster.as_ref().map_or(0, |cluster| cluster.feature_level);
        let there =
            find(directory, own.clone()).map_err(|error| SettingsChangeError::Unusable(format!("{error:#}")))?;
        let former_zones = there.as_ref().map(|there| there.settings.leader_zones.clone());
        let changed = changed(there, level, &change, expected_revision)?;
        // A zone whose nodes have left since must not prevent other changes.
        if former_zones.as_ref() != Some(&changed.leader_zones) {
            check_zones(directory, &changed.leader_zones).map_err(|wrong| SettingsChangeError::Invalid(vec![wrong]))?;
        }
        Ok::<_, SettingsChangeError>((encode(changed.clone()), changed))
    });
    let (settings, revision) = changed.await?;
    Ok(VersionedSettings { settings, revision })
}

/// Refuses a preferred zone in which no node can hold shards.
fn check_zones(directory: &Directory, preferred: &[String]) -> Result<(), SettingsError> {
    let zones: BTreeSet<&str> = directory.nodes.values().map(|node| &*node.zone).filter(|it| !it.is_empty()).collect();
    let Some(wrong) = preferred.iter().find(|zone| !zones.contains(zone.as_str())) else { return Ok(()) };
    let help = if zones.is_empty() {
        "The nodes have no zones. Restart them with --zone first".to_owned()
    } else {
        format!("The zones are {}", Vec::from_iter(zones).join(", "))
    };
    let reason = format!("no node that holds shards is in the zone \"{wrong:.80}\". {help}");
    Err(SettingsError { field: "leader_zones", reason })
}

/// The settings after a change, at a cluster's feature level. Pure.
fn changed(
    there: Option<VersionedSettings>,
    level: u32,
    change: impl Fn(&mut ClusterSettings),
    expected_revision: Option<u64>,
) -> Result<ClusterSettings, SettingsChangeError> {
    let there = there.ok_or_else(|| SettingsChangeError::Unusable("there are none".into()))?;
    let mut settings = there.settings.clone();
    change(&mut settings);
    let problems = settings.problems();
    if !problems.is_empty() {
        return Err(SettingsChangeError::Invalid(problems));
    }
    let differing = ClusterSettings::TABLE.iter().filter(|row| row.get(&settings) != row.get(&there.settings));
    if let Some(needed) = differing.map(|setting| setting.level).max().filter(|needed| level < *needed) {
        return Err(SettingsChangeError::FeatureLevel { level, needed });
    }
    if settings != there.settings && expected_revision.is_some_and(|expected| expected != there.revision) {
        return Err(SettingsChangeError::Stale { revision: there.revision });
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use andante_base::settings::stored::cluster_settings_of;
    use andante_cluster::directory::{NodeInfo, Setting};

    use super::*;

    const DEFAULT: VersionedSettings = VersionedSettings {
        settings: ClusterSettings {
            late_window_ms: 0,
            skew_margin_ms: 5_000,
            close_grace_ms: 30_000,
            retry_window_ms: 600_000,
            heal_after_ms: 300_000,
            promoted_share: 1.0,
            skip_margin: 0.3,
            currency: andante_base::settings::Currency::UNNAMED,
            listener_cost_limit: 0.0,
            surface_cost_limits: andante_base::settings::BySurface::new(),
            listener_cap: 0,
            protect_rivals: true,
            displaced_share_limit: 0.25,
            balance_after_ms: 0,
            leader_zones: Vec::new(),
            frequency_cap: 0,
            restrict_labels: false,
        },
        revision: 7,
    };

    fn holding(value: Vec<u8>) -> Directory {
        let setting = Setting { value: value.into(), revision: 7 };
        Directory { settings: [(SETTING.to_owned(), setting)].into(), ..Directory::default() }
    }

    #[test]
    fn the_directory_gives_back_what_was_put_in_and_nothing_else() {
        assert_eq!(find(&Directory::default(), DEFAULT.settings).expect("nothing is no error"), None);
        let settings = ClusterSettings {
            late_window_ms: 86_400_000,
            skew_margin_ms: 8_000,
            close_grace_ms: 0,
            retry_window_ms: 1_000,
            heal_after_ms: 0,
            promoted_share: 0.2,
            skip_margin: 0.5,
            currency: "sek".to_owned().try_into().expect("a currency"),
            listener_cost_limit: 0.01,
            surface_cost_limits: [("radio".into(), 0.02)].into(),
            listener_cap: 20,
            protect_rivals: false,
            displaced_share_limit: 0.5,
            balance_after_ms: 600_000,
            leader_zones: vec!["east".into()],
            frequency_cap: 5,
            restrict_labels: true,
        };
        let versioned = VersionedSettings { settings: settings.clone(), revision: 7 };
        assert_eq!(find(&holding(encode(settings.clone())), DEFAULT.settings).expect("decodes"), Some(versioned));

        // No program of this level writes such values.
        let beyond = encode(ClusterSettings { skew_margin_ms: 60_001, ..settings.clone() });
        for (bad, why) in [(beyond, "skew_margin_ms"), (Vec::new(), "skew_margin_ms"), (vec![0xff], "varint")] {
            let error = format!("{:#}", found(&holding(bad), DEFAULT.settings).expect_err("can't be used"));
            assert!(error.contains("can't be used") && error.contains(why), "{error}");
        }
    }

    /// The released programs of feature levels 3 and 4 stored these bytes.
    #[test]
    fn released_records_keep_their_meaning_and_their_bytes() {
        let level_3 = b"\x08\xc0\x3e\x10\xd8\x36\x18\x90\xbf\x05\x20\xe0\xd4\x03";
        let added = b"\x29\0\0\0\0\0\0\xd0\x3f\x31\0\0\0\0\0\0\xe0\x3f\x3a\x03SEK\x40\x80\x88\xb2\xa0\x02";
        let level_4 = [&level_3[..], added].concat();
        let older = ClusterSettings {
            skew_margin_ms: 8_000,
            close_grace_ms: 7_000,
            retry_window_ms: 90_000,
            heal_after_ms: 60_000,
            ..ClusterSettings::default()
        };
        let currency = "SEK".to_owned().try_into().expect("a currency");
        let newer = ClusterSettings {
            promoted_share: 0.25,
            skip_margin: 0.5,
            currency,
            late_window_ms: 604_800_000,
            ..older.clone()
        };
        for (stored, settings) in [(level_3.to_vec(), older), (level_4.clone(), newer.clone())] {
            assert_eq!(cluster_settings_of(&holding(stored)).expect("decodes"), settings);
        }
        // Later settings follow these fields.
        assert!(encode(newer.clone()).starts_with(&level_4), "{:x?}", encode(newer));
    }

    #[test]
    fn a_node_keeps_its_own_promoted_share_until_the_directory_has_one() {
        let older = records::ClusterSettings { skew_margin_ms: 5_000, retry_window_ms: 1_000, ..Default::default() };
        let own = ClusterSettings { promoted_share: 0.2, ..DEFAULT.settings };
        for (stored, share) in [(older.encode_to_vec(), 0.2), (encode(DEFAULT.settings), 1.0)] {
            assert_eq!(find(&holding(stored), own.clone()).unwrap().unwrap().settings.promoted_share, share);
        }
    }

    #[test]
    fn a_node_says_once_what_it_was_told_and_does_not_do() {
        let own = ClusterSettings { close_grace_ms: 1_000, ..DEFAULT.settings };
        let holds = ClusterSettings { skew_margin_ms: 8_000, close_grace_ms: 2_000, ..DEFAULT.settings };
        let warning = |settings, set_keys: &[&str], in_force| {
            let set_keys = set_keys.iter().map(|key| (*key).to_owned()).collect();
            overruled(&Configured { settings, set_keys }, in_force)
        };
        assert_eq!(warning(own.clone(), &["settings.close_grace_ms"], own.clone()), None);
        assert_eq!(warning(DEFAULT.settings, &["settings.tick_ms"], holds.clone()), None, "these were not configured");
        assert_eq!(
            warning(own.clone(), &[], holds.clone()).expect("it differs"),
            "settings.close_grace_ms is 1000 on this node, but the cluster uses 2000; `andante cluster settings --set close_grace_ms=1000` \
             would change that for all nodes"
        );
        let both = warning(own, &["settings.skew_margin_ms", "settings.close_grace_ms"], holds).expect("they differ");
        assert!(
            both.starts_with(
                "settings.skew_margin_ms is 5000 on this node, but the cluster uses 8000, settings.close_grace_ms"
            ),
            "{both}"
        );
        assert!(both.contains("--set skew_margin_ms=5000 --set close_grace_ms=1000`"), "{both}");
    }

    #[test]
    fn a_preferred_zone_needs_a_node() {
        let check = |zones: &[&str], preferred: &str| {
            let node = |zone: &&str| NodeInfo { zone: (*zone).to_owned(), ..NodeInfo::default() };
            let directory = Directory { nodes: (1..).zip(zones.iter().map(node)).collect(), ..Directory::default() };
            check_zones(&directory, &[preferred.to_owned()]).map_err(|wrong| wrong.to_string())
        };
        assert_eq!(check(&["west", "east", ""], "east"), Ok(()));
        assert_eq!(
            check(&["west", "east", "west"], "East").expect_err("is misspelt"),
            "settings.leader_zones: no node that holds shards is in the zone \"East\". The zones are east, west"
        );
        assert!(check(&[""], "").expect_err("is no zone").contains("The nodes have no zones"));
    }

    #[test]
    fn a_change_needs_its_level_its_limits_and_the_version_that_was_read() {
        use SettingsChangeError::{FeatureLevel, Invalid, Stale, Unusable};
        let margin = |ms: u64| move |settings: &mut ClusterSettings| settings.skew_margin_ms = ms;
        let good = ClusterSettings { skew_margin_ms: 8_000, ..DEFAULT.settings };
        for revision in [None, Some(7)] {
            assert!(matches!(changed(Some(DEFAULT), 2, margin(8_000), revision), Ok(settings) if settings == good));
        }
        assert!(matches!(changed(Some(DEFAULT), 1, margin(8_000), None), Err(FeatureLevel { level: 1, needed: 2 })));
        let share = |settings: &mut ClusterSettings| settings.promoted_share = 0.2;
        assert!(matches!(changed(Some(DEFAULT), 3, share, None), Err(FeatureLevel { level: 3, needed: 4 })));
        assert!(changed(Some(DEFAULT), 4, share, None).is_ok());
        let limit = |settings: &mut ClusterSettings| settings.listener_cost_limit = 0.01;
        assert!(matches!(changed(Some(DEFAULT), 4, limit, None), Err(FeatureLevel { level: 4, needed: 5 })));
        let later: [fn(&mut ClusterSettings); 3] = [
            |settings| settings.skip_margin = 0.5,
            |settings| settings.late_window_ms = 1,
            |settings| settings.currency = "EUR".to_owned().try_into().expect("a currency"),
        ];
        for change in later {
            assert!(matches!(changed(Some(DEFAULT), 3, change, None), Err(FeatureLevel { level: 3, needed: 4 })));
        }
        assert!(matches!(changed(None, 2, margin(8_000), None), Err(Unusable(_))));
        assert!(matches!(changed(Some(DEFAULT), 2, margin(8_000), Some(6)), Err(Stale { revision: 7 })));
        assert!(changed(Some(DEFAULT), 2, margin(5_000), Some(6)).is_ok(), "already done");
        match changed(Some(DEFAULT), 2, margin(60_001), Some(6)) {
            Err(Invalid(problems)) => assert_eq!(problems[0].field, "skew_margin_ms"),
            other => panic!("{other:?}"),
        }
    }
}
