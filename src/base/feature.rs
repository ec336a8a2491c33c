//! Feature levels: what each of them added, and which commands a cluster may use.
//!
//! A program supports all levels up to its own. Each node reports its program's level to the directory. Once all nodes
//! support a higher level than the cluster uses, the cluster's level rises for good. Nodes propose the commands of a
//! level only from then on, so that no node has to apply a command, or store a record, that its program does not
//! understand.
//!
//! - **1** Single nodes: the book's commands except `Delete` and `Restore`; the directory's `Bootstrap` and
//!   `PutSetting`.
//! - **2** Clusters, and in the book:
//!   - `Delete` ([`DELETE_ONCE`]). Repeated requests for a deleted campaign, also `Create`, `Update` and `SetState`,
//!     are answered as gone, and repeated outcomes still learn the result of the first.
//!   - Exact changes ([`EXACT_CHANGES`]): a change applies only to the campaign that it names, not to a later one of
//!     the same name, and changes of state are remembered even if they changed nothing.
//!   - Settings in the directory for all nodes ([`CLUSTER_SETTINGS`]). Programs of this level write them at their
//!     start, since older ones ignore them. They can be changed once no node obeys only its own configuration.
//!   - `Restore` for campaigns of a backup ([`RESTORE`]), together with the directory's `RaiseIncarnation`.
//! - **3** In the book:
//!   - Frozen terms ([`FROZEN_TERMS`]): an allowance keeps the shortest stream that counts, like its price. Older
//!     allowances follow the campaign's settings until they are forgotten.
//!   - One play ([`ONE_PLAY`]): several reports of one play count as one.
//!   - Listeners ([`LISTENERS`]): the book remembers who heard a campaign with a frequency cap. Before, a token counts
//!     only in its cell, and only until its allowance closes.
//!   - Plans ([`PLANS`]): planned spend goes on from what was spent at the latest change.
//!   - Holders on every node ([`HOLDERS`]): the book has always granted allowances to any holder; from this level on every
//!     node has cells, and asks the campaigns' leaders for allowances.
//!   - `OwnerCommand` ([`OWNER_COMMANDS`]): the book remembers what a request asked for, and refuses another one that
//!     comes with its id. Deleted campaigns leave their final ledgers.
//!   - `CreateMany` ([`CREATE_MANY`]): imports create the campaigns of a shard by one command.
//!   - Grants ahead ([`GRANTS_AHEAD`]): a campaign gets its first allowance before its flight begins.
//!   - Short estimates ([`SHORT_ESTIMATES`]): checkpoints have only the hours and values that were seen. Older programs
//!     would learn anew.
//! - **4** Offers and claims ([`OFFERS`]), with tokens of version 2 and the directory's numbers of surfaces, and the
//!   checklist of a campaign ([`CHECKLISTS`]). In the book:
//!   - Last reports ([`LAST_REPORTS`]): a play that is over and has not billed frees its money.
//!   - Recalls ([`RECALLS`]): holders return their unissued tokens after a change of terms and before a budget cut.
//!   - Overflow ([`OVERFLOW`]): a frequency cap counts more than a million listeners.
//!   - The cluster's settings for listeners ([`GUARDRAILS`]).
//!   - Final ledgers in a restore ([`RESTORED_LEDGERS`]).
//!   - The archive, with each campaign's history and change log ([`HISTORY`]).
//!   - The campaign settings that have this level in [`SETTINGS`], such as daily caps.
//!   - Late windows and reversals ([`LATE_OUTCOMES`]), and the feed ([`FEED`]).
//!   - Hold-outs and the plays of each track. They need no check of their own, because only a token of version 2 has
//!     the flag and the track.
//!
//!   The directory also holds the currency, the blocked tracks, and access tokens that are bound to owners or can only read
//!   ([`LABEL_ACCESS`]). It checks for itself that maintenance, a replication factor of five and transfers of its leadership wait for
//!   this level.
//! - **5** The replicas of a shard compare their digests.
//!   The directory holds the settings that limit what promotion costs listeners ([`ALLOCATION`]). In the book:
//!   - Lift by share ([`LIFT_BY_SHARE`]): a measured token names its claim's hold-out share, and its stream counts until
//!     its late window ends. The outcomes need no check of their own, because they take both facts from the token. A
//!     token of level 4 keeps the rules of that level.
//!   - Steady plans ([`STEADY_PLANS`]): only a change of the budget, the daily cap, the start or the end restarts a plan.
//!     Before, every change of settings or state does.
//!   - Owners ([`OWNER_TERMS`]): fences for the reservations of credit, locked pauses, and deletions that spare the final
//!     ledgers of other owners. The directory holds the terms, credit, blocks and suspensions of owners.
//!   - Kept terms ([`KEPT_TERMS`]): a token keeps its owner and its daily cap, cuts and deletions respect late plays,
//!     and the feed's opening rows are split by owner.
//!   - Descriptions ([`DESCRIPTIONS`]): the feed's rows of a campaign have its labels, display name and time zone.
//!   - Opt-ins ([`OPT_INS`]): the campaigns that carry them, with their fences, their renewals and their logs.
//!   - The journal ([`JOURNAL`]), with adjustments and the times that a restore or a recovery has lost.
//!   - Audiences ([`AUDIENCES`]): a history counts tracks and listeners by month and by week, and keeps the labels of a
//!     removed campaign. Every leader can report by artist and by label.
//!   - Privacy ([`PRIVACY`]): tokens of version 3 and private quotes, reversals by placement id, and readers of the feed
//!     that omit listeners. An outcome's seal needs no check of its own, because only a token of version 3 has one. The
//!     directory holds access tokens with the role `privacy`, and the listener keys of a backup.
//!   - The track register, and the bars that enforce it in campaigns ([`REGISTER`]).
//!   - Hindrances in checkpoints, and lists with attention, totals and further orders ([`ATTENTION`]).
//!   - Pages of plays ([`PAGED_PLAYS`]): a frequency cap needs fewer records, and forgets plays when their window ends.
//!
//!   In the directory, unused surfaces give way to new ones, and access tokens have further settings ([`ROOM`]). The
//!   certificate authority can be replaced ([`NEW_AUTHORITY`]).
//!   The directory also holds the settings for automatic balancing ([`BALANCING`]), and checks for itself that serve-only
//!   nodes wait for this level.
//! - **6** Nodes tell each other their verified time, the tracks that they have spared, and the protection that a campaign
//!   has earned. That needs no check, because older programs ignore it. The directory holds the limit on the displaced
//!   share ([`DISPLACED_SHARE`]). In the book:
//!   - Late reports ([`LATE_REPORTS`]): a shard counts what becomes of silent tokens, and late skips and saves count.
//!   - A carrier counts the tracks that paid campaigns have displaced ([`DISPLACED_SHARE`]).
//!   - Leaders bar ineligible tracks and the opt-ins of other owners' tracks without any term ([`RIGHTS`]). With the same
//!     level, a carrier's log has its stops, a paused carrier remembers its withdrawn tracks, a carrier's billable outcome
//!     can change, and the register keeps former tracks.
//!   - A campaign may have more open allowances ([`MANY_HOLDERS`]).
//!   - The accounts of owners, and the feed's rows about them and about rights ([`ACCOUNTS`]). The directory's records of
//!     single owners no longer change, and it has more room for suspensions and tokens with the role `seller`.
//!
//!   Outside the log, patient reports wait ([`PATIENCE`]), cells sample the candidates that they cannot win
//!   ([`OUT_OF_REACH`]), and serve-only nodes let the others count for forecasts ([`FORWARDED_COUNTS`]).
//! - **7** In the book:
//!   - Grants keep no reserve for late plays, because pacing keeps that money ([`NO_LATE_RESERVE`]).
//!   - A track's plays are counted by surface, and fade only with time ([`PLAYS_BY_SURFACE`]).
//!   - Closed months are rounded, and a new reader of the feed gets the accounts ([`ONE_SUM`]).
//!
//!   One operation can empty several nodes. Outside the log, requests for tokens share a call ([`SHARED_TAKES`]), and a
//!   node that leaves hands over its counts for forecasts ([`HANDED_COUNTS`]).
//! - **8** A request can carry its listener's history, and the book then records no play for
//!   the frequency cap ([`LISTENER_HISTORY`]). An owner can opt in a million tracks ([`LARGE_OPT_INS`]). The book
//!   limits each allowance to the leader's `allowance_life_max_ms` ([`LIMITED_LIVES`]).
//!
//!   A node reports that it is stopping, or that its memory for frequency caps is full. The exchange carries the clock and the
//!   heartbeats of watches, and a watch carries its shard's stamps. None of this needs a check, because older programs ignore it.
//! - **9** This level is not released yet. The directory holds the default frequency cap and the restriction of labels, and a
//!   new cluster stores safe values ([`SAFE_DEFAULTS`]).
//!
//! The directory's commands for nodes, shards, operations and the level itself need no check: programs of level 1 can
//! neither form nor join a cluster of several nodes, so every replica of such a directory supports them. A single node
//! that is upgraded marks its data directory before it proposes the first of them; programs of level 1 refuse to open
//! it afterwards.

use std::collections::BTreeMap;

use andante_api::settings::{SETTINGS, Setting};
use andante_campaign::{
    lift::Method,
    limits::{OPEN_ALLOWANCES_MAX, OPEN_ALLOWANCES_OF_MANY_MAX, OPT_IN_TRACKS_MAX},
    pacing::Pacer,
    proto::{
        Caller, Checkpoint, Content, Delete, Kind as OutcomeKind, Outcome, OwnerCommand, SetState, Settle, Spec, State,
        Update, command::Kind, owner_command::Command,
    },
};
use andante_cluster::directory::Directory;

use crate::{records::SurfaceList, wire_spec};

/// Highest feature level that this program supports.
pub const FEATURE_LEVEL: u32 = 9;

/// From this level on the directory holds `frequency_cap` and `restrict_labels`.
pub const SAFE_DEFAULTS: u32 = 9;

/// From this level on frequency caps are counted in the history of a request that has one.
pub const LISTENER_HISTORY: u32 = 8;
/// An owner may opt in more than [`FORMER_OPT_IN_TRACKS_MAX`] tracks. Older programs would refuse to change its terms or
/// to add to its selection.
pub const LARGE_OPT_INS: u32 = 8;
/// From this level on a tick tells the book how long its allowances may live at most.
pub const LIMITED_LIVES: u32 = 8;
/// The tracks that an owner may opt in before [`LARGE_OPT_INS`].
pub const FORMER_OPT_IN_TRACKS_MAX: u64 = 100_000;

/// Programs of this level count requests for forecasts. The cluster may have a lower one, because the log is not involved.
pub const FORECASTS: u32 = 5;

/// From this level on only pacing keeps money for late plays.
pub const NO_LATE_RESERVE: u32 = 7;

/// From this level on a track's quality does not depend on the order of reports.
pub const PLAYS_BY_SURFACE: u32 = 7;

/// From this level on only tokens use the credit of a stopped campaign, closed months are rounded, and the feed repeats the
/// accounts for a new reader.
pub const ONE_SUM: u32 = 7;

/// From this level on a node that is being decommissioned hands its counts for forecasts to another one.
pub const HANDED_COUNTS: u32 = 7;

/// From this level on owners can opt in tracks.
pub const OPT_INS: u32 = 5;

/// From this level on campaigns are deleted by a command after which the book still remembers their latest requests,
/// the deletion included, and the outcomes of their tokens.
pub const DELETE_ONCE: u32 = 2;

/// From this level on changes name the incarnation of their campaign, and a change of state is remembered even if it
/// changed nothing.
pub const EXACT_CHANGES: u32 = 2;

/// From this level on every node obeys the cluster's settings in the directory, so that they may change.
pub const CLUSTER_SETTINGS: u32 = 2;

/// From this level on a backup can be restored into the cluster.
pub const RESTORE: u32 = 2;

/// From this level on allowances freeze the shortest stream that counts.
pub const FROZEN_TERMS: u32 = 3;

/// From this level on a campaign may get an allowance before its flight.
pub const GRANTS_AHEAD: u32 = 3;

/// From this level on several reports of one play count as one.
pub const ONE_PLAY: u32 = 3;

/// From this level on the book remembers who heard a campaign with a frequency cap.
pub const LISTENERS: u32 = 3;

/// From this level on the book remembers what was spent at the latest change of a campaign.
pub const PLANS: u32 = 3;

/// From this level on the book knows what owners' requests ask for, and keeps the final ledgers of deleted campaigns.
pub const OWNER_COMMANDS: u32 = 3;

/// From this level on several campaigns may be created by one command.
pub const CREATE_MANY: u32 = 3;

/// From this level on checkpoints have only what was seen.
pub const SHORT_ESTIMATES: u32 = 3;

/// From this level on every node holds allowances of the campaigns that its callers ask for.
pub const HOLDERS: u32 = 3;

/// From this level on callers can request offers and claim them, and nodes mint tokens of version 2.
pub const OFFERS: u32 = 4;

/// From this level on the last report of a play finishes its token.
pub const LAST_REPORTS: u32 = 4;

/// From this level on the book can recall the unissued tokens of a campaign.
pub const RECALLS: u32 = 4;

/// From this level on a full group of listeners overflows into further groups.
pub const OVERFLOW: u32 = 4;

/// From this level on the directory holds the limits on listener cost, `listener_cap` and `protect_rivals`.
pub const ALLOCATION: u32 = 5;

/// From this level on the directory holds `promoted_share` and `skip_margin`.
pub const GUARDRAILS: u32 = 4;

/// From this level on a restore also brings back the final ledgers of deleted campaigns.
pub const RESTORED_LEDGERS: u32 = 4;

/// From this level on the book keeps the history and the change log of each campaign, and every leader can read them.
pub const HISTORY: u32 = 4;

/// From this level on every node obeys blocked tracks, the role `reader` and the owners of an access token.
pub const LABEL_ACCESS: u32 = 4;

/// From this level on outcomes can bill late, plays can be reversed, and all token keys can be dropped.
pub const LATE_OUTCOMES: u32 = 4;

/// From this level on the book keeps a feed for its readers, and every node can record decisions.
pub const FEED: u32 = 4;

/// From this level on every leader can explain a campaign with a checklist.
pub const CHECKLISTS: u32 = 4;

/// From this level on lift weights streams by the hold-out share, and counts late plays in both groups.
pub const LIFT_BY_SHARE: u32 = 5;

/// From this level on only money and dates restart a campaign's plan.
pub const STEADY_PLANS: u32 = 5;

/// From this level on owners can have terms, a credit limit and blocks of their own.
pub const OWNER_TERMS: u32 = 5;

/// From this level on a token keeps its owner and its daily cap, and no owner can escape its late plays.
pub const KEPT_TERMS: u32 = 5;

/// From this level on the feed describes campaigns, and the rows of a restore have the time of the restore.
pub const DESCRIPTIONS: u32 = 5;

/// From this level on the book keeps adjustments and lost times, and the allowances of a recovery lapse.
pub const JOURNAL: u32 = 5;

/// From this level on histories count tracks and listeners by month and by week.
pub const AUDIENCES: u32 = 5;

/// From this level on the book keeps the plays of frequency caps in pages, and forgets each when its window ends.
pub const PAGED_PLAYS: u32 = 5;

/// From this level on tokens and quotes encrypt their listener, and a placement id can be verified.
pub const PRIVACY: u32 = 5;

/// From this level on the book keeps the track register, and the tracks that a campaign must not promote.
pub const REGISTER: u32 = 5;

/// Checkpoints say what has blocked a campaign. Lists know which campaigns need attention, and have totals and orders.
pub const ATTENTION: u32 = 5;

/// From this level on unused surfaces give way to new ones, and every node reads all settings with access tokens.
pub const ROOM: u32 = 5;

/// From this level on every node trusts a second certificate authority, so that the first one can be replaced.
pub const NEW_AUTHORITY: u32 = 5;
/// From this level on the directory holds `balance_after_ms` and `leader_zones`.
pub const BALANCING: u32 = 5;

/// From this level on a limit on listener cost also limits the displaced share, and carriers count their displaced tracks.
pub const DISPLACED_SHARE: u32 = 6;

/// From this level on a shard follows the reports that come in a late window.
pub const LATE_REPORTS: u32 = 6;

/// From this level on no campaign promotes an ineligible track, and no opt-in the track of another owner.
pub const RIGHTS: u32 = 6;

/// From this level on each owner has an account with a journal, in the shard of its name.
pub const ACCOUNTS: u32 = 6;

/// From this level on a campaign may have enough open allowances for the largest cluster.
pub const MANY_HOLDERS: u32 = 6;

/// From this level on every leader delays its closings by the longest wait of a patient report.
pub const PATIENCE: u32 = 6;

/// From this level on a serve-only node sends its samples for forecasts to the other nodes, which count them.
pub const FORWARDED_COUNTS: u32 = 6;

/// From this level on every leader understands opportunities that are counted apart from the sample of their values.
pub const OUT_OF_REACH: u32 = 6;

/// From this level on every leader answers several requests for tokens in one call.
pub const SHARED_TAKES: u32 = 7;

/// From this level on every node obeys the pause of a restored or recovered cluster.
pub const CLUSTER_PAUSE: u32 = 9;

/// From this level on a placement that counts for lift uses up the frequency cap when it is claimed, in both groups.
pub const CAPPED_CLAIMS: u32 = 9;

/// What helps if the cluster's level is too low. It fits both a held upgrade and a cluster with older nodes.
pub const FINISH_UPGRADE: &str =
    "Run `andante cluster finalize`, which finishes the upgrade or names a node that still runs an older program";

/// The cluster's level, as far as this node knows: no command of a higher one may be proposed.
pub fn level(directory: &Directory) -> u32 {
    directory.cluster.as_ref().map_or(1, |cluster| cluster.feature_level)
}

/// The most allowances that a campaign may have open in a cluster of this level.
pub fn open_allowances_max(level: u32) -> usize {
    if level >= MANY_HOLDERS { OPEN_ALLOWANCES_OF_MANY_MAX } else { OPEN_ALLOWANCES_MAX }
}

/// The most tracks that an owner may opt in in a cluster of this level.
pub fn opt_in_tracks_max(level: u32) -> u64 {
    if level >= LARGE_OPT_INS { OPT_IN_TRACKS_MAX } else { FORMER_OPT_IN_TRACKS_MAX }
}

/// The first of a campaign's settings that a cluster of this level lacks.
pub fn needed_by(spec: &Spec, level: u32) -> Option<&'static Setting> {
    let mut newer = SETTINGS.iter().filter(|setting| setting.level > level).peekable();
    // An upgraded cluster lacks nothing, so its writes need not copy the settings.
    newer.peek()?;
    let spec = wire_spec::to_wire(spec);
    newer.find(|setting| setting.is_set(&spec))
}

/// An outcome as the leaders in a cluster of this level understand it.
pub fn outcome(level: u32, mut outcome: Outcome) -> Outcome {
    outcome.on_time_only &= level >= LATE_OUTCOMES;
    outcome.new_listener &= level >= AUDIENCES;
    outcome.has_history &= level >= LISTENER_HISTORY;
    if level < LAST_REPORTS && std::mem::take(&mut outcome.last) {
        // Older programs read a length only from a stream, and a long play must bill even if a skip has ended it.
        if outcome.kind() == OutcomeKind::Skip && outcome.stream_ms > 0 {
            outcome.set_kind(OutcomeKind::Stream);
        }
    }
    outcome
}

/// How the measured token with this allowance and sequence number counts for lift in a cluster of this level.
pub fn lift_method(level: u32, hold_out_share: f64, number: u32, sequence: u32) -> Method {
    if level >= LIFT_BY_SHARE { Method::new(hold_out_share, number, sequence) } else { Method::default() }
}

/// The command for outcomes in a cluster of this level, without the names of their surfaces.
pub fn outcomes(level: u32, outcomes: Vec<Outcome>, now_ms: u64) -> Kind {
    Kind::Settle(settle(level, outcomes, now_ms, &SurfaceList::default()))
}

/// The content of the command for outcomes in a cluster of this level.
pub fn settle(level: u32, mut outcomes: Vec<Outcome>, now_ms: u64, surfaces: &SurfaceList) -> Settle {
    let counts_listeners = level >= LISTENERS;
    if !counts_listeners {
        outcomes.iter_mut().for_each(|outcome| outcome.listener = 0);
    }
    let now_ms = if counts_listeners { now_ms } else { 0 };
    let archives = level >= HISTORY;
    let mut used = BTreeMap::new();
    for outcome in outcomes.iter().filter(|_| archives) {
        if let Some(name) = surfaces.name(outcome.surface) {
            used.entry(outcome.surface).or_insert_with(|| name.to_owned());
        }
    }
    let one_play = level >= ONE_PLAY;
    let overflows = level >= OVERFLOW;
    let pages_plays = level >= PAGED_PLAYS;
    Settle {
        outcomes,
        one_play,
        now_ms,
        overflows,
        archives,
        surfaces: used,
        pages_plays,
        by_period: level >= AUDIENCES,
        by_surface: level >= PLAYS_BY_SURFACE,
    }
}

/// The command for a change of settings in a cluster of this level.
pub fn settings_change(level: u32, update: Update) -> Kind {
    let expected_incarnation = if level < EXACT_CHANGES { 0 } else { update.expected_incarnation };
    let (replans, keeps_plan) = plan_flags(level);
    let recalls = level >= RECALLS;
    let keeps_terms = level >= KEPT_TERMS;
    Kind::Update(Update { expected_incarnation, replans, keeps_plan, recalls, keeps_terms, ..update })
}

/// The command for a change of state in a cluster of this level.
pub fn state_change(level: u32, set: SetState) -> Kind {
    if level >= DELETE_ONCE && set.state() == State::Deleting {
        let SetState { request_id, name, expected_revision, expected_incarnation, now_ms, .. } = set;
        let keeps_terms = level >= KEPT_TERMS;
        return Kind::Delete(Delete { request_id, name, expected_revision, expected_incarnation, now_ms, keeps_terms });
    }
    let is_exact = level >= EXACT_CHANGES;
    let expected_incarnation = if is_exact { set.expected_incarnation } else { 0 };
    let (replans, keeps_plan) = plan_flags(level);
    Kind::SetState(SetState { expected_incarnation, remember_unchanged: is_exact, replans, keeps_plan, ..set })
}

/// The flags `replans` and `keeps_plan` of a change in a cluster of this level.
fn plan_flags(level: u32) -> (bool, bool) {
    ((PLANS..STEADY_PLANS).contains(&level), level >= STEADY_PLANS)
}

/// Pacing states in a cluster of this level.
pub fn checkpoints(level: u32, checkpoints: impl Iterator<Item = Checkpoint>) -> Vec<Checkpoint> {
    let as_known = |checkpoint: Checkpoint| match checkpoint.control {
        Some(control) if level < ATTENTION => {
            let control = Pacer::without_hindrances(control);
            let control = if level < SHORT_ESTIMATES { Pacer::spell_out(control) } else { control };
            Checkpoint { control: Some(control), ..checkpoint }
        }
        _ => checkpoint,
    };
    let without_count = |checkpoint: Checkpoint| match level < DISPLACED_SHARE {
        true => Checkpoint { displaced: 0, ..checkpoint },
        false => checkpoint,
    };
    checkpoints.map(as_known).map(without_count).collect()
}

/// The caller of a change, if a cluster of this level knows callers. No token is bound to owners before that.
pub fn caller(level: u32, caller: Option<&Caller>) -> Option<Caller> {
    let caller = caller.filter(|caller| level >= HISTORY || !caller.owners.is_empty())?.clone();
    let is_known = level >= OWNER_TERMS;
    let is_bound = !caller.owners.is_empty();
    let describes = level >= DESCRIPTIONS;
    Some(Caller { locks_pause: is_known && !is_bound, spares_ledgers: is_known && is_bound, describes, ..caller })
}

/// A command of an owner in a cluster of this level, with what the owner asked for.
pub fn owner_command(level: u32, content: Option<Content>, caller: Option<&Caller>, command: Kind) -> Kind {
    if level < OWNER_COMMANDS {
        return command;
    }
    let command = match command {
        Kind::Create(create) => Command::Create(create),
        Kind::Update(update) => Command::Update(update),
        Kind::SetState(set) => Command::SetState(set),
        Kind::Delete(delete) => Command::Delete(delete),
        other => return other,
    };
    Kind::Owner(OwnerCommand { content, command: Some(command), caller: self::caller(level, caller) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_of_level_4_are_refused_before_it() {
        let old = Spec { relevance_floor: 0.5, frequency_cap: 2, budget_micros: 9, ..Spec::default() };
        assert_eq!(needed_by(&old, 1), None);
        for (field, spec) in [
            ("relative_floor", Spec { relative_floor: 1.0, ..old.clone() }),
            ("goal_plays", Spec { counts_plays: true, ..old.clone() }),
            ("daily_cap_micros", Spec { daily_cap_micros: 1, ..old.clone() }),
            ("time_zone", Spec { time_zone: "Europe/Oslo".into(), ..old.clone() }),
            ("display_name", Spec { display_name: "0".into(), ..old.clone() }),
            ("late_window_ms", Spec { late_window_ms: 1, ..old.clone() }),
        ] {
            assert_eq!([3, 4].map(|level| needed_by(&spec, level).map(|setting| setting.field)), [Some(field), None]);
        }
        assert!(SETTINGS.iter().all(|setting| setting.level <= FEATURE_LEVEL));
    }

    #[test]
    fn only_clusters_that_know_it_delete_with_a_memory_and_change_what_was_meant() {
        let change = |state: State| SetState {
            request_id: "r".into(),
            name: "n".into(),
            state: state.into(),
            expected_revision: 3,
            now_ms: 4,
            expected_incarnation: 5,
            ..SetState::default()
        };
        let delete = Delete {
            request_id: "r".into(),
            name: "n".into(),
            expected_revision: 3,
            now_ms: 4,
            expected_incarnation: 5,
            keeps_terms: false,
        };
        for state in [State::Active, State::Paused, State::Ended, State::Deleting] {
            let oldest = SetState { expected_incarnation: 0, ..change(state) };
            assert_eq!(state_change(1, change(state)), Kind::SetState(oldest));
            let exact = SetState { remember_unchanged: true, ..change(state) };
            let replanned = SetState { replans: true, ..exact.clone() };
            let steady = SetState { keeps_plan: true, ..exact.clone() };
            for (level, expected) in [(2, exact), (3, replanned.clone()), (4, replanned), (5, steady)] {
                let is_deleted = state == State::Deleting;
                let expected = if is_deleted {
                    Kind::Delete(Delete { keeps_terms: level == 5, ..delete.clone() })
                } else {
                    Kind::SetState(expected)
                };
                assert_eq!(state_change(level, change(state)), expected);
            }
        }
    }

    #[test]
    fn only_clusters_that_know_it_change_settings_of_one_incarnation() {
        let update = Update { expected_revision: 3, expected_incarnation: 5, ..Update::default() };
        let oldest = Update { expected_incarnation: 0, ..update.clone() };
        assert_eq!(settings_change(1, update.clone()), Kind::Update(oldest));
        assert_eq!(settings_change(2, update.clone()), Kind::Update(update.clone()));
        let recalled = Update { recalls: true, ..update.clone() };
        assert_eq!(settings_change(4, update.clone()), Kind::Update(Update { replans: true, ..recalled.clone() }));
        assert_eq!(
            settings_change(5, update.clone()),
            Kind::Update(Update { keeps_plan: true, keeps_terms: true, ..recalled })
        );
        assert_eq!(settings_change(3, update.clone()), Kind::Update(Update { replans: true, ..update }));
    }

    #[test]
    fn only_clusters_that_know_it_are_told_what_an_owner_asked_for() {
        let update = Update { request_id: "r".into(), ..Update::default() };
        let content = Some(Content { hash: 7, ..Content::default() });
        let caller = Caller::default();
        let command = |level| owner_command(level, content, Some(&caller), Kind::Update(update.clone()));
        assert_eq!(command(2), Kind::Update(update.clone()));
        let told = OwnerCommand { content, command: Some(Command::Update(update.clone())), caller: None };
        assert_eq!(command(3), Kind::Owner(told.clone()));
        assert_eq!(command(4), Kind::Owner(OwnerCommand { caller: Some(caller.clone()), ..told }));
    }

    #[test]
    fn a_last_report_needs_level_4_but_a_hold_out_is_kept_even_by_a_node_that_has_not_seen_that_level() {
        let report = Outcome { last: true, hold_out: true, ..Outcome::default() };
        for (level, last) in [(3, false), (4, true)] {
            assert_eq!(outcome(level, report), Outcome { last, ..report });
        }
    }

    #[test]
    fn only_tokens_of_level_5_name_their_hold_out_share_and_count_late_plays() {
        let methods = [(4, 0.1), (5, 0.0), (5, 0.1)].map(|(level, share)| lift_method(level, share, 1, 0));
        let meanings = methods.map(|method| (method.measures_late(), method.hold_out_ppm()));
        assert_eq!(meanings, [(false, 0), (true, 0), (true, 100_000)]);
    }

    #[test]
    fn before_level_4_a_last_skip_counts_by_its_length() {
        let skip = Outcome { kind: OutcomeKind::Skip.into(), stream_ms: 187_000, last: true, ..Outcome::default() };
        let stream = Outcome { kind: OutcomeKind::Stream.into(), last: false, ..skip };
        assert_eq!([3, 4].map(|level| outcome(level, skip)), [stream, skip]);
        let flagged = Outcome { new_listener: true, ..skip };
        assert_eq!([4, 5].map(|level| outcome(level, flagged)), [skip, flagged]);
    }

    #[test]
    fn only_clusters_that_know_it_count_one_play_and_its_listener() {
        let outcome = Outcome { number: 1, listener: 7, surface: 2, ..Outcome::default() };
        let names = SurfaceList { names: vec!["mix".into(), "radio".into()], ..SurfaceList::default() };
        let command = |level| Kind::Settle(settle(level, vec![outcome], 5, &names));
        let older = Settle { outcomes: vec![Outcome { listener: 0, ..outcome }], ..Settle::default() };
        assert_eq!(command(2), Kind::Settle(older));
        let newest = Settle { outcomes: vec![outcome], one_play: true, now_ms: 5, ..Settle::default() };
        assert_eq!(command(3), Kind::Settle(newest.clone()));
        let surfaces = [(2, "radio".into())].into();
        let archived = Settle { overflows: true, archives: true, surfaces, ..newest };
        assert_eq!(command(4), Kind::Settle(archived.clone()));
        assert_eq!(command(5), Kind::Settle(Settle { pages_plays: true, by_period: true, ..archived }));
    }
}
