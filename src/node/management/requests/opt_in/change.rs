//! Makes a change of a selection: it raises the owner's fence, reads the opt-in parts, plans, and writes.
//!
//! The steps are repeated if an opt-in part or the terms have changed meanwhile, or if a later change has overtaken this one.
//! Every write leaves a valid selection, so a failure at any point only leaves the change incomplete.

use std::collections::BTreeSet;

use andante_api::v1::{OptInTrack, SelectionAction, SelectionChange, SelectionDifference};
use andante_base::{words, work::checkpoint};
use andante_campaign::limits::OPT_IN_TRACKS_MAX;
use andante_campaign::proto::Caller;
use andante_macros::boxed;
use tokio::time::Instant;

use super::{
    follow,
    lists::{self, NO_LIMIT, max_tracks},
    owner_of,
    request::{self, Resolved, Resolver},
};
use crate::{
    Management, WriteError,
    error::ApiError,
    requests::{admission, checks::read_directory},
    selection::{self, Change, NEXT_MONTH, Plan, Room, Selection, THIS_MONTH},
};

/// The attempts of one change. A raised fence, a round of writes and each interference take one.
const ROUNDS_MAX: u32 = 12;
/// Clients may retry after this time if other changes kept interfering.
const RETRY_AFTER_MS: u64 = 500;
/// The artists of one owner that get opt-in parts of their own, and the part of a node's campaigns that they may be.
const ARTISTS_MAX: u64 = 100_000;
const ARTISTS_PART: u64 = 20;
/// The records that an owner may cause, as a base and for each track that it may opt in. That is enough to replace all
/// tracks and artists every month for as long as records are kept.
const RECORDED_BASE_BYTES: u64 = 4 << 20;
const RECORDED_TRACK_BYTES: u64 = 2 << 10;
const RECORDED_ARTIST_BYTES: u64 = 20 << 10;
/// The names that a warning lists.
const NAMED_MAX: usize = 5;

/// Changes an owner's selection, or tells what that would do.
#[boxed]
pub async fn run(
    management: &Management,
    caller: &Caller,
    asked: SelectionChange,
    tracks: Vec<OptInTrack>,
    deadline: Instant,
) -> Result<SelectionDifference, ApiError> {
    let owner = &owner_of(&asked.owner, caller)?;
    request::check(&asked, &tracks)?;
    read_directory(management, deadline).await?;
    Box::pin(admission::Admission::new(management, caller).catch_up(owner, deadline)).await?;
    if caller.owners.is_empty() {
        management.check_spelling(owner, deadline).await?;
    }
    let allowed = admission::allowed_tracks(management, owner, true);
    let resolved = Resolver { management, caller, owner, allowed, deadline }.resolve(&asked, &tracks).await?;
    drop(tracks);
    if asked.action() != SelectionAction::Remove {
        // Planning takes far longer than reading, so this refusal comes before it.
        check_count(resolved.change.tracks.len() as u64)?;
    }
    let etag = &asked.etag;
    let may_withdraw_most = asked.may_withdraw_most || asked.dry_run || !etag.is_empty();
    let change = &resolved.change;
    let job = Job { management, caller, owner, change, etag, is_limited: true, may_withdraw_most, deadline };
    let (before, plan) = if asked.dry_run { job.plan(&job.room(0), true).await? } else { job.make().await? };
    let mut difference = selection::difference(&before, &plan.after).await;
    difference.before = Some(lists::summary(management, caller, &before).await);
    difference.after = Some(lists::summary(management, caller, &plan.after).await);
    difference.warnings = warnings(management, &resolved, &before, &plan).await;
    if !asked.dry_run && !difference.is_unchanged {
        let by = caller.author.as_ref().map_or("", |author| &author.name);
        tracing::info!(owner, changed_tracks = difference.changed_count, by, "selection changed");
    }
    Ok(SelectionDifference { refused: resolved.refused, refused_total: resolved.refused_total, ..difference })
}

/// Keeps the changes that an owner has scheduled for the next month from ending the pause of its opt-in parts.
#[boxed]
pub(in crate::requests) async fn follow_pause(
    management: &Management,
    caller: &Caller,
    owner: &str,
    deadline: Instant,
) -> Result<(), ApiError> {
    let selection = management.opt_in_parts.selection(owner, management.agreed_ms(), deadline).await?;
    let change = &selection.change_after_pause().await;
    let job = Job { management, caller, owner, change, etag: "", is_limited: false, may_withdraw_most: true, deadline };
    job.make().await.map(drop)
}

/// Refuses a selection that no owner may have.
fn check_count(count: u64) -> Result<(), ApiError> {
    if count <= OPT_IN_TRACKS_MAX {
        return Ok(());
    }
    let reason = format!("a selection has at most {OPT_IN_TRACKS_MAX} tracks, but this one would have {count}");
    Err(WriteError::Limited { reason }.into())
}

/// Refuses a change that withdraws more than half of a month's tracks, as a wrong file would.
async fn check_withdrawal(before: &Selection, after: &Selection) -> Result<(), ApiError> {
    let difference = selection::difference(before, after).await;
    for (month, changed) in [(THIS_MONTH, difference.this_month), (NEXT_MONTH, difference.next_month)] {
        let removed = changed.unwrap_or_default().removed;
        let selected = before.len(month);
        if 2 * removed > selected {
            let tracks = words::counted(selected, "opted-in track");
            return Err(ApiError::Impossible(format!(
                "nothing was changed, because this would withdraw {removed} of {tracks}. To accept that, add --yes, \
                 or set `may_withdraw_most` in the API"
            )));
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Job<'a> {
    management: &'a Management,
    caller: &'a Caller,
    owner: &'a str,
    change: &'a Change,
    etag: &'a str,
    /// Whether the owner's terms and the node's limits can refuse it.
    is_limited: bool,
    may_withdraw_most: bool,
    deadline: Instant,
}

impl Job<'_> {
    /// Makes the change. Returns the selection that it found, and the plan that completed the change.
    async fn make(&self) -> Result<(Selection, Plan), ApiError> {
        let mut has_written = false;
        self.rounds(&mut has_written).await.map_err(|error| match error {
            ApiError::Conflict(why) if has_written => {
                ApiError::Conflict(format!("{why}. A part of this change was made"))
            }
            ApiError::Write(WriteError::Full { reason } | WriteError::Limited { reason }) if has_written => {
                ApiError::TooMany(format!("{reason}. A part of this change was made"))
            }
            _ if has_written => WriteError::Unknown.into(),
            error => error,
        })
    }

    async fn rounds(&self, has_written: &mut bool) -> Result<(Selection, Plan), ApiError> {
        let Self { management, owner, deadline, .. } = *self;
        let mut stamp = self.management.agreed_ms();
        let mut is_fenced = false;
        let mut is_admitted = false;
        let mut found = None;
        let mut taken = BTreeSet::new();
        for _ in 0..ROUNDS_MAX {
            if !is_fenced {
                (is_fenced, is_admitted) =
                    (management.opt_in_parts.fence_opt_in(owner, &mut stamp, deadline).await?, false);
                continue;
            }
            // Tracks that the first half has released must not be refused as new ones.
            let room = Room { taken: taken.clone(), ..self.room(stamp) };
            let (before, mut plan) = self.plan(&room, !is_admitted).await?;
            let order = (stamp, before.at_ms);
            let found_first = found.take().unwrap_or(before);
            let writes = std::mem::take(&mut plan.writes);
            is_admitted = true;
            *has_written |= !writes.is_empty();
            let unwritten = management
                .opt_in_parts
                .set_opt_in_parts(owner, order, writes, self.caller.author.as_ref(), deadline)
                .await?;
            // New terms can have missed the opt-in parts that were created meanwhile.
            read_directory(self.management, deadline).await?;
            let is_done = !unwritten.is_overtaken && !unwritten.is_stale && unwritten.taken.is_empty();
            if is_done && !plan.is_first_half && self.room(stamp).terms == room.terms {
                return Ok((found_first, plan));
            }
            found = Some(found_first);
            taken.extend(unwritten.taken);
            if unwritten.is_overtaken {
                (is_fenced, stamp) = (false, self.management.agreed_ms().max(stamp + 1));
            }
        }
        let reason = "other changes of the selection kept interfering".to_owned();
        Err(WriteError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS }.into())
    }

    /// Reads the selection and plans the change.
    async fn plan(&self, room: &Room, admits: bool) -> Result<(Selection, Plan), ApiError> {
        let management = self.management;
        let before =
            Box::pin(management.opt_in_parts.selection(self.owner, management.agreed_ms(), self.deadline)).await?;
        if admits && !self.etag.is_empty() && before.etag(self.change.request_hash).await != self.etag {
            let why = "the selection has changed, or a new month has begun, since the difference was shown. Look at the \
                       difference again";
            return Err(ApiError::Conflict(why.to_owned()));
        }
        let plan = Box::pin(selection::plan(&before, self.change, room)).await;
        if admits && self.is_limited {
            self.admit(&before, &plan, room)?;
        }
        if admits && !self.may_withdraw_most && self.change.action != SelectionAction::Add {
            check_withdrawal(&before, &plan.after).await?;
        }
        Ok((before, plan))
    }

    /// What the owner's terms and the node's limits leave for the opt-in parts.
    fn room(&self, stamp: u64) -> Room {
        let management = self.management;
        let terms = follow::opt_in_part_terms(self.management, self.owner);
        let tracks_max = max_tracks(self.management, self.caller, self.owner);
        let artists_max = ARTISTS_MAX.min(tracks_max).min(management.settings.max_campaigns / ARTISTS_PART) as usize;
        Room { artists_max, tracks_max: tracks_max as usize, terms, taken: BTreeSet::new(), spare_part: stamp }
    }

    /// Refuses a change that promotes more than the owner may. One that only withdraws tracks always passes.
    fn admit(&self, before: &Selection, plan: &Plan, room: &Room) -> Result<(), ApiError> {
        let Self { management, caller, owner, .. } = *self;
        let widened = plan.widened_months(before);
        let Some(count) = widened.into_iter().map(|month| plan.after.len(month)).max() else { return Ok(()) };
        let max = max_tracks(management, caller, owner);
        let recorded_max =
            RECORDED_BASE_BYTES + max * RECORDED_TRACK_BYTES + room.artists_max as u64 * RECORDED_ARTIST_BYTES;
        let reason = if !caller.owners.is_empty() && management.blocked.is_suspended(owner) {
            format!("the owner {owner:?} is suspended, so it can only withdraw tracks. Ask the operator")
        } else if let Err(refusal) = check_count(count) {
            return Err(refusal);
        } else if count > max {
            let finding =
                format!("the terms of {owner:?} allow {max} opted-in tracks, but the selection would have {count}");
            words::with_remedy(&finding, "Ask the operator to raise the term max-opt-in-tracks")
        } else if !lists::has_cost_limit(management) {
            let remedy = "An operator sets one with `andante cluster settings --set listener_cost_limit=0.01`";
            return Err(ApiError::Impossible(words::with_remedy(NO_LIMIT, remedy)));
        } else if before.recorded_bytes > recorded_max {
            "the selection has been changed too often, so tracks can only be withdrawn until older records have \
             expired. Ask the operator"
                .to_owned()
        } else {
            let new = plan.after.opt_in_parts.len() - before.opt_in_parts.len();
            return if new > 0 { Ok(management.campaigns.admit_new_campaigns(new)?) } else { Ok(()) };
        };
        Err(WriteError::Limited { reason }.into())
    }
}

async fn warnings(management: &Management, resolved: &Resolved, before: &Selection, plan: &Plan) -> Vec<String> {
    let mut warnings = resolved.warnings.clone();
    let change = &resolved.change;
    if change.action == SelectionAction::Remove {
        let homes = before.homes(|track| change.tracks.contains_key(track)).await;
        let mut unknown = Vec::new();
        for (name, ids) in &resolved.removed {
            checkpoint().await;
            unknown.extend(ids.iter().all(|id| !homes.contains_key(id.as_str())).then_some(name));
        }
        if !unknown.is_empty() {
            let named = unknown.iter().take(NAMED_MAX).map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
            let more = unknown.len().saturating_sub(NAMED_MAX);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            warnings.push(format!("the selection does not have {named}{more}"));
        }
        return warnings;
    }
    if plan.sharing_artists > 0 {
        warnings.push(format!(
            "the selection has more artists than one owner can have, so the tracks of {} artists count as those of one \
             unknown artist",
            plan.sharing_artists
        ));
    }
    if plan.paused_tracks > 0 {
        let tracks = words::counted(plan.paused_tracks as u64, "track");
        warnings.push(format!("the operator has paused {tracks} of this change. A paused track keeps its artist"));
    }
    if plan.after.has_mixed_targets() {
        warnings.push("a change of the markets or surfaces was interrupted. Set them again".to_owned());
    }
    let settings = management.cluster_settings();
    if settings.listener_cost_limit == 0.0 && !settings.surface_cost_limits.is_empty() {
        let surfaces = settings.surface_cost_limits.keys().cloned().collect::<Vec<_>>().join(", ");
        warnings.push(format!("opt-ins are promoted only on the surfaces with a limit on listener cost: {surfaces}"));
    }
    warnings
}
