//! The cluster's keys for placement tokens: stored in the directory, created at the first start, rotated automatically.
//!
//! A rotation takes three steps. The directory's leader makes each of them by one write to the directory's setting:
//! 1. **publish** a new key. No node mints with it yet, so that every node has it first.
//! 2. **switch** after [`KEY_LEAD_MS`]: nodes mint with the new key; the old one still opens tokens.
//! 3. **drop** the old key after [`ClusterSettings::token_key_overlap_ms`], when its last tokens have expired.
//!
//! Late windows keep tokens in use for longer. Each node enters the longest window of its shards in the setting, and
//! old keys are kept that much longer. After a leak, [`drop_all`] replaces all keys in one step.
//! A restored cluster also keeps the old cluster's keys, which never mint.
//!
//! Every node follows the directory. A node that is so far behind that it lacks a token's key answers
//! `TokenError::KeyAhead`, and the caller retries.

use std::sync::Arc;

use andante_base::{
    clock::NodeClock,
    directory_setting,
    records::{BackupKeys, TokenKey, TokenKeySet},
    settings::{ClusterSettings, KEY_LEAD_MS, Settings, SettingsInForce},
    token_keys::SETTING,
};
use andante_campaign::{
    book::KEPT_OPEN_MS,
    token::{FormerKeys, TOKEN_KEYS_MAX, TokenKeys},
};
use andante_cluster::{
    directory::Directory,
    env::Rng,
    host::{Host, Leadership, SettingError},
};
use andante_router::{Router, topology::Topology};
use anyhow::Context;
use prost::Message;
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, MissedTickBehavior, interval},
};

/// Interval in which the directory's leader checks whether a step is due.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time for a step; the next check tries again.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The most keys of a cluster without late windows.
const PLAIN_KEYS_MAX: usize = 4;

/// Lifetimes of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyLives {
    /// Time for which a key mints.
    rotation_ms: u64,
    /// Time for which a key is kept after that.
    overlap_ms: u64,
}

impl KeyLives {
    /// From a node's settings and the cluster's in force. No key is dropped while the latter are not confirmed.
    pub(super) fn of(settings: &Settings, in_force: &SettingsInForce, clock: &NodeClock) -> Self {
        let mut lives = Self::new(settings, in_force.get());
        lives.overlap_ms = lives.overlap_ms.saturating_add(clock.unverified_ms());
        if in_force.confirmed() { lives } else { Self { overlap_ms: u64::MAX, ..lives } }
    }

    /// From a node's settings and the cluster's. A key mints for at least twice as long as an old one is kept;
    /// otherwise old keys would pile up.
    fn new(settings: &Settings, cluster_settings: ClusterSettings) -> Self {
        let overlap_ms = cluster_settings.token_key_overlap_ms();
        Self { rotation_ms: settings.token_key_rotation_ms.max(2 * overlap_ms), overlap_ms }
    }
}

/// A rotation in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRotation {
    /// Id of the key that mints now.
    pub current: u8,
    /// Id of the key that mints next.
    pub next: u8,
    /// When the next key begins to mint, UTC milliseconds.
    pub mints_from_ms: u64,
}

/// Why no rotation began.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// The keys of earlier rotations are still needed; nothing changed. Wait until the oldest is dropped.
    #[error("the cluster already has the maximum of {0} token keys, and the oldest is still needed")]
    TooManyKeys(usize),
    /// The directory's setting is missing or invalid.
    #[error("the token keys in the directory can't be used: {0}")]
    Unusable(String),
    /// The directory's answer.
    #[error(transparent)]
    Setting(#[from] SettingError),
}

/// Whether the cluster has token keys, which its first start creates.
pub(super) fn exist(directory: &Directory) -> bool {
    directory.settings.contains_key(SETTING)
}

/// Reads the keys. Creates the first one if there is none.
pub(super) async fn load_or_create(
    host: &Host,
    rng: &dyn Rng,
    now_ms: u64,
    deadline: Instant,
) -> anyhow::Result<TokenKeys> {
    loop {
        let directory = host.directory().borrow().clone();
        if let Some(keys) = found(&directory) {
            return keys.context("the token keys in the directory can't be used");
        }
        let key = TokenKey { id: 1, secret: secret(rng), published_ms: now_ms, retired_ms: 0 };
        let set = TokenKeySet { keys: vec![key], current: 1, minting_since_ms: now_ms, ..TokenKeySet::default() };
        match host.put_setting(SETTING, Some(set.encode_to_vec().into()), Some(0), deadline).await {
            // Another node may have been first: its keys count.
            Ok(_) | Err(SettingError::Mismatch { .. }) => {}
            Err(error) => return Err(error).context("the token keys could not be stored"),
        }
    }
}

fn secret(rng: &dyn Rng) -> Vec<u8> {
    let mut secret = vec![0; 32];
    rng.fill(&mut secret);
    secret
}

/// The directory's keys for the cluster's incarnation; `None`: there are none yet.
fn found(directory: &Directory) -> Option<anyhow::Result<TokenKeys>> {
    let setting = directory.settings.get(SETTING)?;
    let incarnation = directory.cluster.as_ref()?.incarnation;
    let set = TokenKeySet::decode(setting.value.clone()).map_err(Into::into);
    Some(set.and_then(|set| token_keys(&set, incarnation.try_into()?)))
}

fn token_keys(set: &TokenKeySet, cluster_incarnation: u32) -> anyhow::Result<TokenKeys> {
    let key = |key: &TokenKey| -> anyhow::Result<(u8, [u8; 32])> {
        let secret = key.secret.as_slice().try_into().context("a key must have 32 bytes")?;
        Ok((key.id.try_into()?, secret))
    };
    let keys = set.keys.iter().map(key).collect::<Result<_, _>>()?;
    let mut former = Vec::new();
    for cluster in &set.former {
        former.push(FormerKeys {
            cluster_id: cluster.cluster_id.as_slice().try_into().context("a cluster's id must have 16 bytes")?,
            incarnation: cluster.incarnation,
            keys: cluster.keys.iter().map(key).collect::<Result<_, _>>()?,
        });
    }
    Ok(TokenKeys::new(cluster_incarnation, keys, set.current.try_into()?)?.with_former(former))
}

/// Takes over the keys of a backup, so that the old cluster's tokens are accepted.
pub(super) async fn restore(
    host: &Host,
    backup: &BackupKeys,
    now_ms: u64,
    deadline: Instant,
) -> Result<(), RotateError> {
    let restored = directory_setting::change(host, SETTING, deadline, |directory| {
        let mut set = stored(directory)?;
        set.restore(backup, now_ms);
        token_keys(&set, 0).map_err(|error| RotateError::Unusable(format!("{error:#}")))?;
        Ok((set.encode_to_vec(), ()))
    });
    restored.await.map(drop)
}

fn stored(directory: &Directory) -> Result<TokenKeySet, RotateError> {
    let setting = directory.settings.get(SETTING).ok_or_else(|| RotateError::Unusable("there are none".into()))?;
    TokenKeySet::decode(&*setting.value).map_err(|error| RotateError::Unusable(error.to_string()))
}

/// Follows the directory's keys, and makes the steps that are due while this node leads the directory.
pub(super) fn start(
    topology: Arc<Topology>,
    router: Arc<Router>,
    rng: Arc<dyn Rng>,
    lives: impl Fn() -> KeyLives + Send + Sync + 'static,
) -> JoinHandle<()> {
    topology.host.clone().tasks().vital("token_keys", async move {
        let Topology { host, clock, shards, .. } = &*topology;
        let mut directory = host.directory();
        let mut seen = None;
        let mut check = interval(CHECK_EVERY);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // The directory stays borrowed, so that older keys never replace those of `use_now`.
            use_keys_of(&directory.borrow_and_update(), &router, &mut seen);
            tokio::select! {
                changed = directory.changed() => if changed.is_err() {
                    return;
                },
                _ = check.tick() => {
                    let windows = shards.iter().map(|shard| shard.book().longest_late_window_ms());
                    keep_for(host, windows.max().unwrap_or(0)).await;
                    step_if_due(host, clock, &*rng, lives()).await;
                }
            }
        }
    })
}

/// Revision of the keys and incarnation of the cluster.
type Seen = Option<(u64, u64)>;

/// Gives the directory's keys to the router without waiting for the task that follows them.
pub(super) fn use_now(host: &Host, router: &Router) {
    use_keys_of(&host.directory().borrow(), router, &mut None);
}

/// Gives the directory's keys to the router, if they are new.
fn use_keys_of(directory: &Directory, router: &Router, seen: &mut Seen) {
    let revision = directory.settings.get(SETTING).map(|setting| setting.revision);
    let now = revision.zip(directory.cluster.as_ref().map(|cluster| cluster.incarnation));
    if now == *seen {
        return;
    }
    *seen = now;
    match found(directory) {
        Some(Ok(keys)) => {
            tracing::debug!(?keys, "token keys");
            router.set_token_keys(keys);
        }
        Some(Err(error)) => tracing::error!(error = format!("{error:#}"), "the directory's token keys can't be used"),
        None => {}
    }
}

/// Has retired keys kept for this late window. A key is kept for hours in any case, so a failed write has time.
async fn keep_for(host: &Host, late_window_ms: u64) {
    let longer = |set: &TokenKeySet| {
        Ok((late_window_ms > set.late_window_ms).then(|| TokenKeySet { late_window_ms, ..set.clone() }))
    };
    if late_window_ms > 0
        && let Err(error) = change(host, Instant::now() + STEP_TIMEOUT, longer).await
    {
        tracing::debug!(%error, "the longest late window could not be stored yet");
    }
}

async fn step_if_due(host: &Host, clock: &NodeClock, rng: &dyn Rng, lives: KeyLives) {
    let leads = matches!(*host.directory_leadership().borrow(), Leadership::Leader { .. });
    // With an untrusted clock a key might be dropped too early.
    if !leads || !clock.trusted() {
        return;
    }
    let now_ms = clock.now_ms();
    let step = |set: &TokenKeySet| Ok(due(set, now_ms, lives, || secret(rng)));
    match change(host, Instant::now() + STEP_TIMEOUT, step).await {
        Ok(Some(set)) => {
            tracing::info!(current = set.current, keys = ?set.keys, "the rotation of the token keys has advanced by one step")
        }
        Ok(None) => {}
        // Another node leads by now, or the next check tries again.
        Err(error) => tracing::debug!(%error, "token keys not rotated"),
    }
}

/// Begins a rotation, or returns the one in progress.
pub(super) async fn rotate(
    host: &Host,
    rng: &dyn Rng,
    now_ms: u64,
    lives: KeyLives,
    deadline: Instant,
) -> Result<KeyRotation, RotateError> {
    let mut in_progress = None;
    let publish = |set: &TokenKeySet| {
        in_progress = rotation(set);
        if in_progress.is_some() {
            return Ok(None);
        }
        let set = drop_old(set, now_ms, lives).unwrap_or_else(|| set.clone());
        publish(&set, now_ms, secret(rng)).map(Some).ok_or(RotateError::TooManyKeys(keys_max(&set)))
    };
    match change(host, deadline, publish).await? {
        Some(set) => rotation(&set),
        None => in_progress,
    }
    .ok_or_else(|| RotateError::Unusable("there is no new token key to switch to".into()))
}

/// Replaces all keys with a new one, which signs at once. Returns its id and the ids of the dropped keys.
pub(super) async fn drop_all(
    host: &Host,
    rng: &dyn Rng,
    now_ms: u64,
    deadline: Instant,
) -> Result<(u32, Vec<u32>), RotateError> {
    let secret = secret(rng);
    let replaced = directory_setting::change(host, SETTING, deadline, |directory| {
        let old = stored(directory)?;
        let new = only_new(&old, now_ms, secret.clone());
        Ok::<_, RotateError>((new.encode_to_vec(), (new.current, old.keys.iter().map(|key| key.id).collect())))
    });
    Ok(replaced.await?.0)
}

/// The set that has only the next key.
fn only_new(set: &TokenKeySet, now_ms: u64, secret: Vec<u8>) -> TokenKeySet {
    let id = TokenKeys::id_after(set.keys.last().map_or(0, |newest| newest.id as u8)).into();
    let keys = vec![TokenKey { id, secret, published_ms: now_ms, retired_ms: 0 }];
    let mut former = set.former.clone();
    for cluster in &mut former {
        cluster.keys.clear();
    }
    TokenKeySet { keys, current: id, minting_since_ms: now_ms, late_window_ms: set.late_window_ms, former }
}

fn keys_max(set: &TokenKeySet) -> usize {
    if set.late_window_ms > 0 { TOKEN_KEYS_MAX } else { PLAIN_KEYS_MAX }
}

/// Replaces the keys by those that `change` returns; `None`: nothing changes.
async fn change(
    host: &Host,
    deadline: Instant,
    change: impl FnOnce(&TokenKeySet) -> Result<Option<TokenKeySet>, RotateError>,
) -> Result<Option<TokenKeySet>, RotateError> {
    let setting = host.directory().borrow().settings.get(SETTING).cloned();
    let setting = setting.ok_or_else(|| RotateError::Unusable("there are none".into()))?;
    let set = TokenKeySet::decode(setting.value).map_err(|error| RotateError::Unusable(error.to_string()))?;
    let Some(set) = change(&set)? else { return Ok(None) };
    let value = set.encode_to_vec().into();
    host.put_setting(SETTING, Some(value), Some(setting.revision), deadline).await?;
    Ok(Some(set))
}

/// The keys after the step that is due, if one is. Pure except for the secret of a new key.
fn due(set: &TokenKeySet, now_ms: u64, lives: KeyLives, secret: impl FnOnce() -> Vec<u8>) -> Option<TokenKeySet> {
    if let Some(rotation) = rotation(set) {
        return (now_ms >= rotation.mints_from_ms).then(|| switch(set, rotation.next, now_ms));
    }
    if let Some(set) = drop_old(set, now_ms, lives) {
        return Some(set);
    }
    // Scheduled rotations use at most half of the keys, so that an operator can still begin one.
    let rotation_ms = lives.rotation_ms.max(set.late_window_ms / (TOKEN_KEYS_MAX as u64 / 2 - 2));
    let rotates = now_ms >= set.minting_since_ms.saturating_add(rotation_ms);
    if rotates { publish(set, now_ms, secret()) } else { None }
}

/// The rotation in progress, if there is one: the newest key does not mint yet.
fn rotation(set: &TokenKeySet) -> Option<KeyRotation> {
    let newest = set.keys.last()?;
    if newest.id == set.current {
        return None;
    }
    Some(KeyRotation {
        current: set.current.try_into().ok()?,
        next: newest.id.try_into().ok()?,
        mints_from_ms: newest.published_ms.saturating_add(KEY_LEAD_MS),
    })
}

/// The set with a new key that does not mint yet; `None`: the set has its maximal size.
fn publish(set: &TokenKeySet, now_ms: u64, secret: Vec<u8>) -> Option<TokenKeySet> {
    if set.keys.len() >= keys_max(set) {
        return None;
    }
    let id = TokenKeys::id_after(set.keys.last()?.id.try_into().ok()?).into();
    let mut set = set.clone();
    set.keys.push(TokenKey { id, secret, published_ms: now_ms, retired_ms: 0 });
    Some(set)
}

fn switch(set: &TokenKeySet, next: u8, now_ms: u64) -> TokenKeySet {
    let mut set = set.clone();
    for key in set.keys.iter_mut().filter(|key| key.id == set.current) {
        key.retired_ms = now_ms;
    }
    (set.current, set.minting_since_ms) = (next.into(), now_ms);
    set
}

/// The set without expired keys; `None`: there are none.
fn drop_old(set: &TokenKeySet, now_ms: u64, lives: KeyLives) -> Option<TokenKeySet> {
    let kept_ms = lives.overlap_ms.saturating_add(set.late_window_ms);
    let expired = |key: &TokenKey| {
        key.id != set.current && key.retired_ms != 0 && now_ms >= key.retired_ms.saturating_add(kept_ms)
    };
    let mut left = set.clone();
    left.keys.retain(|key| !expired(key));
    // A restore keeps the old cluster's allowances open, also those without a late window.
    let former_kept_ms = lives.overlap_ms.saturating_add(set.late_window_ms.max(KEPT_OPEN_MS));
    for cluster in &mut left.former {
        cluster.keys.retain(|key| now_ms < key.retired_ms.saturating_add(former_kept_ms));
    }
    (left != *set).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_base::records::FormerCluster;
    use andante_base::settings::VersionedSettings;
    use andante_campaign::{
        limits::HOLD_MAX_MS,
        token::{Origin, TokenDetails, TokenError, TokenFields},
    };

    const NOW: u64 = 1_800_000_000_000;

    fn first() -> TokenKeySet {
        let key = TokenKey { id: 1, secret: vec![1; 32], published_ms: NOW, retired_ms: 0 };
        TokenKeySet { keys: vec![key], current: 1, minting_since_ms: NOW, ..TokenKeySet::default() }
    }

    fn lives() -> KeyLives {
        KeyLives::new(&Settings::default(), ClusterSettings::default())
    }

    fn step(set: &TokenKeySet, now_ms: u64) -> Option<TokenKeySet> {
        due(set, now_ms, lives(), || vec![9; 32])
    }

    fn ids(set: &TokenKeySet) -> (u32, Vec<u32>) {
        (set.current, set.keys.iter().map(|key| key.id).collect())
    }

    #[test]
    fn every_key_outlasts_the_late_window_of_its_tokens_however_often_keys_rotate() {
        const HOUR_MS: u64 = 3_600_000;
        let late_window_ms = andante_campaign::limits::LATE_WINDOW_MAX_MS;
        for rotation_ms in [5 * HOUR_MS, lives().rotation_ms] {
            let mut set = TokenKeySet { late_window_ms, ..first() };
            let lives = KeyLives { rotation_ms, ..lives() };
            let mut last_signed = std::collections::BTreeMap::new();
            for now_ms in (0..24 * 200).map(|hour| NOW + hour * HOUR_MS) {
                last_signed.insert(set.current, now_ms);
                set = due(&set, now_ms, lives, || vec![9; 32]).unwrap_or(set);
                let needed =
                    last_signed.iter().filter(|(_, at_ms)| now_ms < **at_ms + lives.overlap_ms + late_window_ms);
                assert!(needed.into_iter().all(|(id, _)| ids(&set).1.contains(id)), "at {now_ms}");
                assert!(set.keys.len() <= TOKEN_KEYS_MAX / 2, "{} keys", set.keys.len());
            }
            assert!(last_signed.len() > set.keys.len() + 3, "keys rotate and are dropped");
        }
    }

    #[test]
    fn dropping_all_keys_also_drops_one_that_was_only_published() {
        let published = publish(&TokenKeySet { late_window_ms: 5, ..first() }, NOW, vec![8; 32]).expect("has room");
        let set = only_new(&published, NOW + 1, vec![9; 32]);
        assert_eq!((ids(&set), set.late_window_ms, rotation(&set)), ((3, vec![3]), 5, None));
    }

    #[test]
    fn a_rotation_publishes_then_mints_then_drops_each_at_its_time() {
        let lives = lives();
        let set = first();
        let begins = NOW + lives.rotation_ms;
        assert_eq!(step(&set, begins - 1), None);
        let published = step(&set, begins).expect("is due");
        assert_eq!(ids(&published), (1, vec![1, 2]));

        let switches = begins + KEY_LEAD_MS;
        assert_eq!(step(&published, switches - 1), None);
        let switched = step(&published, switches).expect("is due");
        assert_eq!(ids(&switched), (2, vec![1, 2]));

        let drops = switches + lives.overlap_ms;
        assert_eq!(step(&switched, drops - 1), None);
        let dropped = step(&switched, drops).expect("is due");
        assert_eq!(ids(&dropped), (2, vec![2]));
        assert_eq!(step(&dropped, switches + lives.rotation_ms - 1), None);
        assert!(step(&dropped, switches + lives.rotation_ms).is_some());
    }

    #[test]
    fn a_token_opens_for_as_long_as_its_promise_whenever_it_was_minted() {
        let settings = Settings { token_key_rotation_ms: 5 * 3_600_000, ..Settings::default() };
        assert_eq!(settings.validate(), Ok(()));
        let lives = KeyLives::new(&settings, settings.cluster());
        let mut set = first();
        let mut minted = Vec::new();
        let minute = 60_000;
        for now_ms in (NOW..NOW + 48 * 3_600_000).step_by(minute) {
            while let Some(next) = due(&set, now_ms, lives, || vec![3; 32]) {
                set = next;
            }
            minted.push((set.current, now_ms));
            assert!(set.keys.len() <= PLAIN_KEYS_MAX);
            let hold_ms = HOLD_MAX_MS + settings.skew_margin_ms;
            for (key, _) in minted.iter().filter(|(_, at)| now_ms <= at + hold_ms) {
                assert!(set.keys.iter().any(|valid| valid.id == *key));
            }
        }
        assert!(set.current > 8, "it did rotate: {}", set.current);
    }

    #[test]
    fn a_node_that_is_behind_calls_no_token_invalid_and_its_own_are_good() {
        let fields = TokenFields {
            campaign: 1,
            incarnation: 1,
            number: 1,
            sequence: 0,
            listener: 1,
            details: TokenDetails::V2(Origin::default()),
        };
        let published = step(&first(), NOW + lives().rotation_ms).expect("publishes");
        let switched = step(&published, u64::MAX / 2).expect("switches");
        // States of a node while another one has seen the whole rotation.
        for behind in [&first(), &published, &switched].map(|set| token_keys(set, 1).unwrap()) {
            let ahead = token_keys(&switched, 1).unwrap();
            assert_eq!(ahead.open(&behind.mint(&fields)), Ok(fields));
            assert!(matches!(behind.open(&ahead.mint(&fields)), Ok(_) | Err(TokenError::KeyAhead)));
        }
    }

    #[test]
    fn ids_start_again_after_255() {
        let mut set = first();
        (set.keys[0].id, set.current) = (255, 255);
        assert_eq!(ids(&publish(&set, NOW, vec![2; 32]).unwrap()), (255, vec![255, 1]));
    }

    #[test]
    fn keys_are_never_more_than_may_be() {
        let mut set = first();
        let mut now_ms = NOW;
        while let Some(published) = publish(&set, now_ms, vec![2; 32]) {
            now_ms += KEY_LEAD_MS;
            set = step(&published, now_ms).expect("switches");
        }
        assert_eq!(set.keys.len(), PLAIN_KEYS_MAX);
        let dropped = step(&set, now_ms + lives().overlap_ms);
        assert_eq!(dropped.map(|set| set.keys.len()), Some(1));
    }

    #[test]
    fn the_keys_of_a_former_cluster_expire_or_are_dropped_after_a_leak_but_its_id_stays() {
        let former = FormerCluster { cluster_id: vec![7; 16], incarnation: 1, keys: first().keys };
        let mut set = first();
        set.restore(&BackupKeys { clusters: vec![former], late_window_ms: 0 }, NOW);
        let left = |set: &TokenKeySet| (set.former.len(), set.former[0].keys.len());
        let expiry_ms = NOW + lives().overlap_ms + KEPT_OPEN_MS;
        assert_eq!(drop_old(&set, expiry_ms - 1, lives()), None);
        assert_eq!(left(&drop_old(&set, expiry_ms, lives()).unwrap()), (1, 0));
        assert_eq!(left(&only_new(&set, NOW, vec![9; 32])), (1, 0));
    }

    #[test]
    fn a_set_written_before_keys_rotated_is_due_at_once_and_loses_nothing() {
        let old = TokenKey { id: 1, secret: vec![1; 32], ..Default::default() };
        let set = TokenKeySet { keys: vec![old], current: 1, ..TokenKeySet::default() };
        assert_eq!(ids(&step(&set, NOW).unwrap()), (1, vec![1, 2]));
    }

    #[test]
    fn a_longer_retry_window_keeps_old_keys_for_longer_and_rotations_further_apart() {
        let settings = Settings { token_key_rotation_ms: 5 * 3_600_000, ..Settings::default() };
        let day_ms = 24 * 3_600_000;
        let longer = ClusterSettings { retry_window_ms: day_ms, ..ClusterSettings::default() };
        let before = KeyLives::new(&settings, settings.cluster());
        let after = KeyLives::new(&settings, longer);
        assert_eq!(before.rotation_ms, settings.token_key_rotation_ms);
        assert_eq!(after.overlap_ms - before.overlap_ms, day_ms - settings.retry_window_ms);
        assert_eq!(after.rotation_ms, 2 * after.overlap_ms);

        let published = publish(&first(), NOW, vec![2; 32]).expect("there is space");
        let switched = switch(&published, 2, NOW + KEY_LEAD_MS);
        let drops_ms = NOW + KEY_LEAD_MS + before.overlap_ms;
        assert!(drop_old(&switched, drops_ms, before).is_some());
        assert_eq!(drop_old(&switched, drops_ms, after), None, "the window was raised before the key was dropped");
        assert!(drop_old(&switched, NOW + KEY_LEAD_MS + after.overlap_ms, after).is_some());

        let in_force = SettingsInForce::new(VersionedSettings { settings: settings.cluster(), revision: 1 });
        let clock = NodeClock::new(
            Arc::new(andante_cluster::env::SystemClock::default()),
            SettingsInForce::fixed(settings.cluster()),
        );
        assert_eq!(
            drop_old(&switched, u64::MAX - 1, KeyLives::of(&settings, &in_force, &clock)),
            None,
            "the window may have been raised"
        );
        in_force.confirm();
        assert_eq!(
            drop_old(&switched, drops_ms, KeyLives::of(&settings, &in_force, &clock)),
            None,
            "the clock may be wrong"
        );
        clock.verify(clock.now_ms());
        assert!(drop_old(&switched, drops_ms, KeyLives::of(&settings, &in_force, &clock)).is_some());
    }

    #[test]
    fn a_clock_that_went_back_changes_nothing() {
        let published = publish(&first(), NOW, vec![2; 32]).unwrap();
        assert_eq!(step(&published, NOW - 3_600_000), None);
    }
}
