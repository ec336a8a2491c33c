//! What the cluster learns of its listeners' weeks: the directory's settings `market_week.SE` and so on.
//!
//! - Every node counts the requests for placements that clients send to it, by market.
//! - After each hour the nodes add their counts to the settings, one after the other. Markets without requests cost no
//!   write.
//! - Every node follows the settings. Its campaigns start from them ([`MarketWeeks`]).
//!
//! A node that can't write tries again after the next hour, for a day. At a clean stop it writes the part of the hour
//! that has passed. A crash loses the counts of up to an hour, which then looks quieter by the node's share of the
//! requests. So does an hour in which a node is down and its clients ask no other one. Time in which no node runs
//! teaches nothing.
//!
//! Programs that do not know these settings keep and ignore them, so that they need no feature level.

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::weeks::MarketWeeks;
use andante_base::{clock::NodeClock, directory_setting, records};
use andante_campaign::{
    markets::typical_shape,
    traffic::HOUR_MS,
    week::{HourCount, Learned, MarketWeek, Writer, eighths},
};
use andante_cluster::{
    directory::Directory,
    host::{Host, SettingError},
};
use andante_router::Router;
use prost::Message as _;
use tokio::{
    sync::Mutex,
    task::JoinHandle,
    time::{Duration, Instant, sleep, timeout_at},
};

/// Names of the directory's settings begin with this; the market follows.
const PREFIX: &str = "market_week.";
/// Version of the meaning of the stored fields.
const VERSION: u32 = 1;
/// The clock may step: the node checks at least this often whether an hour is over.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Time in which all nodes write, so that they do not change the same setting at once.
const TURNS: Duration = Duration::from_secs(600);
/// Time for the writes of a node; what is left is written after the next hour.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the writes of a node that stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Hours that a node keeps until it can write them.
const UNWRITTEN_HOURS: usize = 24;

/// Gives what the directory knows to the campaigns of this node: at once, and whenever it changes.
pub(super) fn follow(host: &Host, weeks: Arc<MarketWeeks>) -> JoinHandle<()> {
    let mut directory = host.directory();
    let mut revisions = BTreeMap::new();
    let known = directory.borrow_and_update().clone();
    weeks.learn(news(&known, &mut revisions));
    host.tasks().vital("market_weeks", async move {
        while directory.changed().await.is_ok() {
            let changed = directory.borrow_and_update().clone();
            let news = news(&changed, &mut revisions);
            if !news.is_empty() {
                weeks.learn(news);
            }
        }
    })
}

/// What is learned of the markets whose settings do not have these revisions.
fn news(directory: &Directory, revisions: &mut BTreeMap<String, u64>) -> Vec<(String, Learned)> {
    let mut news = Vec::new();
    for (name, setting) in directory.settings.range(PREFIX.to_owned()..) {
        let Some(market) = name.strip_prefix(PREFIX) else { break };
        if revisions.insert(market.to_owned(), setting.revision) != Some(setting.revision) {
            news.push((market.to_owned(), decode(&setting.value).learned(&typical_shape(&[market]))));
        }
    }
    news
}

fn encode(week: &MarketWeek) -> Vec<u8> {
    let hours = week.hours();
    let first_hour = hours.first_key_value().map_or(0, |(hour, _)| *hour);
    let end_hour = hours.last_key_value().map_or(0, |(hour, _)| *hour + 1);
    let count = |hour: u64| hours.get(&hour).copied().unwrap_or_default();
    let writer = |(writer, last_hour): (&Writer, &u64)| records::MarketWeekWriter {
        node_id: writer.node_id,
        boot_id: writer.boot_id,
        last_hour: *last_hour,
    };
    let stored = records::MarketWeek {
        version: VERSION,
        first_hour,
        requests: (first_hour..end_hour).map(|hour| count(hour).requests).collect(),
        observed: (first_hour..end_hour).map(|hour| count(hour).observed).collect(),
        writers: week.writers().iter().map(writer).collect(),
    };
    stored.encode_to_vec()
}

/// Nothing if the value is damaged or of another version: the week is learned anew.
fn decode(value: &[u8]) -> MarketWeek {
    let stored = records::MarketWeek::decode(value).unwrap_or_default();
    let records::MarketWeek { version, first_hour, requests, observed, writers } = stored;
    if version != VERSION || requests.len() != observed.len() {
        return MarketWeek::default();
    }
    let hours = requests
        .into_iter()
        .zip(observed)
        .enumerate()
        .map(|(at, (requests, observed))| (first_hour.saturating_add(at as u64), HourCount { requests, observed }));
    let writers = writers.into_iter().map(|writer| {
        let records::MarketWeekWriter { node_id, boot_id, last_hour } = writer;
        (Writer { node_id, boot_id }, last_hour)
    });
    MarketWeek::restore(hours, writers)
}

/// What this node has counted and not written yet.
struct UnwrittenCounts {
    /// Begin of what is being counted, UTC milliseconds.
    since_ms: u64,
    /// Hours by market, the oldest first.
    unwritten: BTreeMap<String, Vec<(u64, HourCount)>>,
}

impl UnwrittenCounts {
    /// Whether the hour that is being counted is over.
    fn is_due(&self, now_ms: u64) -> bool {
        now_ms / HOUR_MS != self.since_ms / HOUR_MS
    }

    /// Ends the hour that is being counted, with its requests by market, and begins the next one. A few minutes of an
    /// hour say nothing.
    fn end_hour(&mut self, now_ms: u64, requests: Vec<(String, u32)>) {
        let hour = self.since_ms / HOUR_MS;
        let from_ms = self.since_ms % HOUR_MS;
        let observed = eighths(from_ms, now_ms.saturating_sub(hour * HOUR_MS).min(HOUR_MS));
        self.since_ms = now_ms;
        if observed == 0 {
            return;
        }
        for (market, requests) in requests {
            let hours = self.unwritten.entry(market).or_default();
            hours.push((hour, HourCount { requests, observed }));
            if hours.len() > UNWRITTEN_HOURS {
                hours.remove(0);
            }
        }
    }
}

/// Writes what this node counts to the directory.
pub(super) struct WeekRecorder {
    host: Arc<Host>,
    router: Arc<Router>,
    clock: Arc<NodeClock>,
    writer: Writer,
    counts: Mutex<UnwrittenCounts>,
}

impl WeekRecorder {
    /// Counts from now on.
    pub(super) fn new(host: Arc<Host>, router: Arc<Router>, clock: Arc<NodeClock>) -> Arc<Self> {
        let identity = host.identity();
        let writer = Writer { node_id: identity.node_id, boot_id: identity.boot_id };
        let counts = Mutex::new(UnwrittenCounts { since_ms: clock.agreed_ms(), unwritten: BTreeMap::new() });
        Arc::new(Self { host, router, clock, writer, counts })
    }

    /// Writes each hour when it is over; ends when the task is aborted.
    pub(super) async fn keep_written(self: Arc<Self>) {
        loop {
            let left_ms = HOUR_MS - self.clock.agreed_ms() % HOUR_MS;
            sleep(Duration::from_millis(left_ms).min(CHECK_EVERY)).await;
            let now_ms = self.clock.agreed_ms();
            if self.counts.lock().await.is_due(now_ms) {
                self.end_hour(now_ms).await;
                sleep(self.turn()).await;
                self.write(Instant::now() + WRITE_TIMEOUT).await;
            }
        }
    }

    /// Writes everything, for a node that stops. Counts that can't be written in time are lost.
    pub(super) async fn stop(&self) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        let written = async {
            self.end_hour(self.clock.agreed_ms()).await;
            self.write(deadline).await;
        };
        let _late = timeout_at(deadline, written).await.is_err();
    }

    async fn end_hour(&self, now_ms: u64) {
        self.counts.lock().await.end_hour(now_ms, self.router.demand().take());
    }

    /// How long this node waits until the nodes before it have written.
    fn turn(&self) -> Duration {
        let directory = self.host.directory().borrow().clone();
        let before = directory.members().filter(|(node, _)| **node < self.writer.node_id).count();
        TURNS * before as u32 / directory.members().count().max(1) as u32
    }

    /// Adds the counts to the directory. Keeps what can't be written.
    async fn write(&self, deadline: Instant) {
        let mut counts = self.counts.lock().await;
        while let Some((market, hours)) = counts.unwritten.pop_first() {
            let name = format!("{PREFIX}{market}");
            let added = directory_setting::change(&self.host, &name, deadline, |directory| {
                let mut week = directory.settings.get(&name).map(|there| decode(&there.value)).unwrap_or_default();
                hours.iter().for_each(|(hour, count)| week.add(self.writer, *hour, *count));
                Ok::<_, SettingError>((encode(&week), ()))
            });
            let added = added.await;
            if let Err(error) = added {
                tracing::debug!(%market, %error, "the request counts by market could not be stored yet");
                counts.unwritten.insert(market, hours);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::week::KEPT_HOURS;
    use andante_cluster::directory::{MAX_SETTING_BYTES, Setting};

    use super::*;

    const HOUR: u64 = 500_000;

    /// With so many hours.
    fn week(hours: u64) -> MarketWeek {
        let writer = Writer { node_id: 1, boot_id: 1 };
        let mut week = MarketWeek::default();
        for hour in 0..hours {
            week.add(writer, HOUR + hour, HourCount { requests: u32::MAX - hour as u32, observed: u8::MAX });
        }
        week
    }

    #[test]
    fn the_directory_gives_back_a_week_and_damaged_bytes_are_none() {
        let longest = encode(&week(KEPT_HOURS));
        assert!(longest.len() < MAX_SETTING_BYTES / 4, "{}", longest.len());
        assert_eq!(decode(&longest), week(KEPT_HOURS));

        let stored = records::MarketWeek::decode(&*longest).expect("decodes");
        let newer = records::MarketWeek { version: VERSION + 1, ..stored.clone() };
        let uneven = records::MarketWeek { observed: vec![1], ..stored.clone() };
        let beyond = records::MarketWeek { first_hour: u64::MAX - 1, writers: Vec::new(), ..stored };
        for bad in [newer.encode_to_vec(), uneven.encode_to_vec(), beyond.encode_to_vec(), vec![0xff], Vec::new()] {
            assert_eq!(decode(&bad), MarketWeek::default());
        }
    }

    #[test]
    fn only_settings_that_have_changed_are_learned_again() {
        let setting = |revision| Setting { value: encode(&week(30)).into(), revision };
        let settings = [("market_week.DE", 3), ("market_week.SE", 4), ("token_keys", 5)];
        let settings = settings.map(|(name, revision)| (name.to_owned(), setting(revision))).into();
        let mut directory = Directory { settings, ..Directory::default() };
        let mut revisions = BTreeMap::new();
        let mut learned = |directory: &Directory| -> Vec<String> {
            news(directory, &mut revisions).into_iter().map(|(market, _)| market).collect()
        };
        assert_eq!(learned(&directory), ["DE", "SE"]);
        assert!(learned(&directory).is_empty());
        directory.settings.insert("market_week.SE".into(), setting(6));
        assert_eq!(learned(&directory), ["SE"]);
    }

    #[test]
    fn parts_of_an_hour_are_kept_unless_they_are_too_short_to_tell() {
        let minutes = |minutes: u64| HOUR * HOUR_MS + minutes * 60_000;
        let requests = |requests| vec![("SE".to_owned(), requests)];
        let mut counts = UnwrittenCounts { since_ms: minutes(30), unwritten: BTreeMap::new() };
        assert!(!counts.is_due(minutes(59)) && counts.is_due(minutes(60)));
        counts.end_hour(minutes(61), requests(5));
        // A minute, and a clock that went back.
        counts.end_hour(minutes(62), requests(6));
        counts.end_hour(minutes(10), requests(7));
        assert_eq!(counts.unwritten["SE"], [(HOUR, HourCount { requests: 5, observed: 0b1111_0000 })]);

        (1..=100).for_each(|hour| counts.end_hour(minutes(60 * hour), requests(8)));
        let kept: Vec<u64> = counts.unwritten["SE"].iter().map(|(hour, _)| hour - HOUR).collect();
        assert_eq!(kept, (76..100).collect::<Vec<_>>());
    }
}
