//! The bounds that `apply` checks, with their reasons. They are part of what commands mean, so they never change.

/// Bytes of a campaign's name. Names travel in every placement.
pub const NAME_BYTES_MAX: usize = 63;
/// Largest amount of money in micros: what a double, hence JSON, carries exactly.
pub const MICROS_MAX: u64 = (1 << 53) - 1;
/// Latest time: the end of the year 9999. Sums of two times stay far from the end of u64.
pub const TIME_MAX_MS: u64 = 253_402_300_799_999;
/// Shortest hold time: below it, ordinary network trouble would eat the promise.
pub const HOLD_MIN_MS: u64 = 10_000;
/// Longest hold time: money of lost tokens is stranded for as long.
pub const HOLD_MAX_MS: u64 = 3_600_000;
/// Longest late window. Devices must go online once in 30 days to keep their downloads, and pipelines add some days.
pub const LATE_WINDOW_MAX_MS: u64 = 35 * 24 * 3_600_000;
/// Shortest minimum length of a stream.
pub const MIN_STREAM_MIN_MS: u64 = 1;
/// Longest minimum length of a stream: nothing that long is a track.
pub const MIN_STREAM_MAX_MS: u64 = 3_600_000;
/// Bytes of a client's request id.
pub const REQUEST_ID_BYTES_MAX: usize = 64;
/// Starts and ends that callers count from the moment of their request may differ by this between its repetitions: a
/// call may take a while to reach the shard's leader.
pub const ASKED_TIMES_APART_MS: u64 = 60_000;
/// Write requests remembered per campaign: more than one client retries at a time.
pub const REQUESTS_REMEMBERED: usize = 16;
/// Deletions remembered per shard, for retries that come after the campaign is gone: some a second with the default
/// settings. Beyond that the oldest are forgotten early.
pub const DELETIONS_REMEMBERED: usize = 4_096;
/// Closed allowances of deleted campaigns remembered per shard, of all together; beyond that the oldest deletions are
/// forgotten early. Ten times what one campaign can leave behind.
pub const DELETED_ALLOWANCES_REMEMBERED: usize = 10 * (CLOSED_ALLOWANCES_MAX + OPEN_ALLOWANCES_MAX);
/// Final ledgers of deleted campaigns kept per shard; beyond that the oldest go early. A tenth of the campaigns.
pub const FINAL_LEDGERS_KEPT: usize = 10_000;
/// Tokens of one allowance: ten bitmaps of 8 KiB each at most.
pub const ALLOWANCE_TOKENS_MAX: u32 = 65_536;
/// Open allowances per campaign; the next grant waits for a closing.
pub const OPEN_ALLOWANCES_MAX: usize = 64;
/// The most open allowances of a campaign from feature level 6 on. That leaves room for three on each of 64 nodes, and for
/// further ones on the leader.
pub const OPEN_ALLOWANCES_OF_MANY_MAX: usize = 256;
/// Tokens in all open allowances of a campaign. Their bitmaps must fit into one message of a backup.
pub const OPEN_TOKENS_MAX: u64 = OPEN_ALLOWANCES_MAX as u64 * ALLOWANCE_TOKENS_MAX as u64;
/// Closed allowances per campaign whose bitmaps are kept; the next grant waits until one is forgotten. Five seconds of
/// life for over an hour of hold and retry window make fewer than 1,000.
pub const CLOSED_ALLOWANCES_MAX: usize = 4_096;
/// Longest life of an allowance.
pub const ALLOWANCE_LIFE_MAX_MS: u64 = 3_600_000;
/// How long a campaign gets no allowance after a recall. Holders need some ticks to return their tokens.
pub const RECALL_MS: u64 = 3_000;
/// Campaigns per shard: what one snapshot copies and one catalog feed carries.
pub const CAMPAIGNS_PER_SHARD_MAX: usize = 100_000;
/// Outcomes per command: some milliseconds of applying at most.
pub const OUTCOMES_PER_COMMAND_MAX: usize = 4_096;
/// Tracks of a campaign whose plays are remembered. That leaves room for tracks that were replaced.
pub const TRACKS_REMEMBERED: usize = 1_024;
/// Surfaces, and arms of experiments, that have a row of their own in a campaign's history.
pub const HISTORY_SURFACES_MAX: usize = 64;
/// Bytes of a surface's name in a history. A longer name counts as unknown.
pub const HISTORY_SURFACE_BYTES_MAX: usize = 32;
/// Markets that have a row of their own in a campaign's history.
pub const HISTORY_MARKETS_MAX: usize = 250;
/// Hours of a campaign's history that are kept before its latest one.
pub const HISTORY_HOURS: u64 = 48;
/// How much longer than the purge age the history of a removed campaign with billings is kept. The statements of a
/// whole year can then still be printed.
pub const HISTORY_KEPT_MS: u64 = 400 * 24 * 3_600_000;
/// Days after its end for which a campaign keeps the tracks and the listeners of a month. The history of a removed
/// campaign lasts as long by default.
pub const MONTH_KEPT_DAYS: u32 = 490;
/// The same for a week. Reports offer the current week and the five before it, and one more allows for time zones.
pub const WEEK_KEPT_DAYS: u32 = 42;
/// Owners that one month or week of a campaign tells apart. The plays of further owners are left out of it.
pub const PERIOD_OWNERS_MAX: usize = 8;
/// Rows, and listeners, that a campaign collects before it enters them in its months and weeks.
pub const PENDING_MAX: usize = 512;
/// Former tracks whose ids a campaign keeps only because a month or a week has a row for them.
pub const PERIOD_TRACK_IDS_MAX: usize = 8_192;
/// Bytes of a campaign's change log, which is some 700 changes of a budget. Beyond that the oldest changes are dropped.
pub const CHANGE_LOG_BYTES_MAX: usize = 64 << 10;
/// A campaign that has this many records of its tokens' terms cannot change its owner until some have expired. From half
/// as many on, a day keeps its highest cap for late plays. The longest late window needs 37 records.
pub const TOKEN_TERMS_MAX: usize = 256;
/// Adjustments per shard. At the limit, a new one replaces one that is older than [`HISTORY_KEPT_MS`].
pub const ADJUSTMENTS_MAX: usize = 4_096;
/// The accounts of a shard. Every node keeps the terms of all accounts in memory.
pub const ACCOUNTS_PER_SHARD_MAX: usize = 250_000;
/// The entries of one account, which are enough for 25 a day in ten years.
pub const ACCOUNT_ENTRIES_MAX: usize = 100_000;
/// Bytes of each text of an adjustment.
pub const ADJUSTMENT_TEXT_BYTES_MAX: usize = 200;
/// Tracks of an opt-in part in one month.
pub const OPT_IN_PART_TRACKS_MAX: usize = 500;
/// How long an opt-in part remembers single days, former tracks and the times of its tracks. The history of a removed
/// campaign lasts as long with the default purge age.
pub const OPT_IN_PART_KEPT_MS: u64 = HISTORY_KEPT_MS + 90 * 24 * 3_600_000;
/// An opt-in part whose log has more bytes can only lose tracks. Replacing all of them every month needs half as many.
pub const OPT_IN_LOG_BYTES_MAX: usize = 2 << 20;
/// Owners with a fence of their own. A change of an opt-in must begin again if as many others have begun meanwhile.
pub const OPT_IN_FENCES_MAX: usize = 64;
/// Bytes of each text of a track in the register.
pub const REGISTER_TEXT_BYTES_MAX: usize = 1_024;
/// A page of the track register is split when it has more bytes than this. A change rewrites the whole page.
pub const REGISTER_PAGE_BYTES: usize = 4_096;
/// Readers of the feed.
pub const FEED_READERS_MAX: usize = 8;
/// The limit of a shard's backlog until an operator sets another one. That is some 600,000 rows.
pub const FEED_LIMIT_DEFAULT_BYTES: u64 = 64 << 20;
/// The lowest limit of a backlog, which is a few of its records.
pub const FEED_LIMIT_MIN_BYTES: u64 = 16 << 10;
/// The highest limit of a backlog. Every replica keeps it in memory.
pub const FEED_LIMIT_MAX_BYTES: u64 = 4 << 30;
/// Bytes of the name of a reader's batch, which is usually the path of a file.
pub const FEED_BATCH_NAME_BYTES_MAX: usize = 500;
/// Bytes of a campaign's encoded traffic estimates.
pub const ESTIMATES_BYTES_MAX: usize = 65_536;
/// Allowances closed, and allowances forgotten, by one command; the rest by the next. Keeps a command after a long
/// outage at tens of milliseconds.
pub const CLOSINGS_PER_COMMAND_MAX: usize = 16_384;
/// Old months, and old weeks, that one command drops. The next commands drop the rest.
pub const PERIODS_PER_COMMAND_MAX: usize = 1_024;
/// Campaigns purged, and deletions and final ledgers forgotten, by one command; the rest by the next. Each drops up to
/// some thousand allowance records.
pub const PURGES_PER_COMMAND_MAX: usize = 256;
