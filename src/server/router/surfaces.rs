//! The numbers by which tokens name surfaces. The directory's setting `surfaces` assigns them.
//!
//! The first request for offers or slots on a new surface has its name appended to the setting, and waits briefly for
//! that. A token records 0 if the name has no number in time, or if the list is full. Targeting compares the hashes of
//! the names, so it never depends on these numbers.

use std::sync::Arc;

use andante_campaign::{key_hash::KeyState, token::surface_hash};
use andante_cluster::{
    directory::Directory,
    host::{Host, SettingError},
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Duration, Instant, timeout_at},
};

use crate::{
    directory_setting,
    records::SurfaceList,
    surface_list::{SETTING, names},
};

/// The most surfaces with a number. Callers have a few dozen, and this many fit into one setting.
const SURFACES_MAX: usize = 1_024;
/// Requests wait for a number until this long after the node has asked for it.
const WAIT: Duration = Duration::from_millis(100);
/// The timeout of a write. The next request after this time asks again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Number {
    Assigned(u16),
    /// The node asked for a number at this time.
    Requested(Instant),
}

/// The numbers that this node knows.
pub(super) struct Surfaces {
    host: Arc<Host>,
    /// By the hash of the name.
    numbers: papaya::HashMap<u64, Number, KeyState>,
    /// The revision of the setting that `numbers` reflects, and how many names it has.
    loaded: Mutex<(u64, usize)>,
    requests: mpsc::Sender<String>,
    writer: JoinHandle<()>,
}

impl Surfaces {
    pub(super) fn start(host: Arc<Host>) -> Self {
        let (requests, queue) = mpsc::channel(SURFACES_MAX);
        let writer = tokio::spawn(write(host.clone(), queue));
        Self { host, numbers: papaya::HashMap::default(), loaded: Mutex::default(), requests, writer }
    }

    /// The number of the surface with this hash, if the node knows it.
    #[inline]
    pub(super) fn known(&self, hash: u64) -> Option<u16> {
        match self.numbers.pin().get(&hash) {
            Some(Number::Assigned(number)) => Some(*number),
            Some(Number::Requested(_)) | None => None,
        }
    }

    /// The number of a surface that is not [`Surfaces::known`], or 0. Uses at most half of the time until `deadline`.
    pub(super) async fn assign(&self, name: &str, deadline: Instant) -> u16 {
        let (hash, now) = (surface_hash(name), Instant::now());
        let mut directory = self.host.directory();
        let is_full = self.load(&directory.borrow_and_update());
        if self.known(hash).is_none()
            && !is_full
            && let Some(asked_at) = self.request(name, hash, now)
        {
            let until = (asked_at + WAIT).min(now + deadline.saturating_duration_since(now) / 2);
            while self.known(hash).is_none()
                && Instant::now() < until
                && matches!(timeout_at(until, directory.changed()).await, Ok(Ok(())))
            {
                self.load(&directory.borrow_and_update());
            }
        }
        self.known(hash).unwrap_or(0)
    }

    /// Asks for a number unless the node has done so recently. Returns when it asked.
    fn request(&self, name: &str, hash: u64, now: Instant) -> Option<Instant> {
        // The lock keeps a number that is being loaded from being overwritten.
        let _loaded = self.loaded.lock();
        let numbers = self.numbers.pin();
        match numbers.get(&hash) {
            Some(Number::Assigned(_)) => return None,
            Some(Number::Requested(at)) if now < *at + WRITE_TIMEOUT => return Some(*at),
            None if numbers.len() >= 2 * SURFACES_MAX => return None,
            Some(Number::Requested(_)) | None => {}
        }
        self.requests.try_send(name.into()).ok()?;
        numbers.insert(hash, Number::Requested(now));
        Some(now)
    }

    /// Takes over the directory's numbers. Returns whether the list is full.
    fn load(&self, directory: &Directory) -> bool {
        let mut loaded = self.loaded.lock();
        if let Some(setting) = directory.settings.get(SETTING).filter(|setting| setting.revision > loaded.0) {
            let names = names(directory);
            for (number, name) in (1..).zip(&names) {
                self.numbers.pin().insert(surface_hash(name), Number::Assigned(number));
            }
            *loaded = (setting.revision, names.len());
            if names.len() >= SURFACES_MAX {
                tracing::warn!("callers have used {SURFACES_MAX} surfaces, so tokens will not record any further one");
            }
        }
        loaded.1 >= SURFACES_MAX
    }

    pub(super) fn stop(&self) {
        self.writer.abort();
    }
}

/// Appends the names that are new and that fit.
fn appended(mut names: Vec<String>, requested: &[String]) -> Vec<String> {
    for name in requested {
        if names.len() < SURFACES_MAX && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Writes the requested names to the directory, all waiting ones at once.
async fn write(host: Arc<Host>, mut queue: mpsc::Receiver<String>) {
    let mut requested = Vec::new();
    while queue.recv_many(&mut requested, SURFACES_MAX).await > 0 {
        let written = directory_setting::change(&host, SETTING, Instant::now() + WRITE_TIMEOUT, |directory| {
            Ok::<_, SettingError>((SurfaceList { names: appended(names(directory), &requested) }.encode_to_vec(), ()))
        });
        if let Err(error) = written.await {
            tracing::debug!(%error, "new surfaces could not be given a number yet");
        }
        requested.clear();
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::limits::SURFACE_BYTES_MAX;
    use andante_cluster::directory::MAX_SETTING_BYTES;

    use super::*;

    #[test]
    fn a_name_keeps_its_position_and_a_full_list_fits_into_a_setting() {
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(appended(list(&["radio"]), &list(&["mix", "radio", "mix"])), ["radio", "mix"]);
        let many: Vec<String> = (0..2 * SURFACES_MAX).map(|i| format!("{i:0SURFACE_BYTES_MAX$}")).collect();
        let names = appended(Vec::new(), &many);
        assert_eq!(names, many[..SURFACES_MAX]);
        assert!(SurfaceList { names }.encoded_len() <= MAX_SETTING_BYTES);
    }
}
