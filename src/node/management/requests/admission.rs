//! Admits the campaigns of one call to their owners' terms, credit and quota. Every path that creates or updates a
//! campaign goes through [`Admission`].

mod edit;
mod tracks;

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{CampaignSpec, OwnerTerms};
use andante_base::{
    owners::{self, DEFAULTS, RecordError},
    records::{OwnerCount, OwnerRecord},
};
use andante_campaign::proto::{Caller, Campaign, Refusal, Spec};
use andante_cluster::{ShardId, host::SettingError};
use andante_rules::{
    account::Edit as AccountEdit,
    credit::{Booking, Credit as _, Shortage},
    register::Allowed,
    spec::to_wire,
    terms,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

pub(super) use self::edit::{Draft, Edit, Verdict, check_editable};
use super::error::ApiError;
use crate::{Management, ReadError, WriteError, accounts::Target};

/// The attempts to reserve for one write. A count or a fence takes one each.
const TRIES: u32 = 6;
/// Clients may retry after this time if the credit could not be checked.
const RETRY_AFTER_MS: u64 = 200;

pub(super) struct Admission<'a> {
    management: &'a Management,
    caller: &'a Caller,
    /// The shards whose accounts this call has brought up to date.
    caught_up: Mutex<BTreeSet<ShardId>>,
    /// The owners that this call has counted. An import does not count again for each campaign that does not fit.
    counted: Mutex<BTreeSet<String>>,
    /// What each owner would have booked after the campaigns that a dry run has seen.
    foreseen: tokio::sync::Mutex<BTreeMap<String, OwnerCount>>,
}

/// Why a step before the write has failed.
enum Unreserved {
    Short(Shortage),
    Failed(WriteError),
}

impl From<SettingError> for Unreserved {
    fn from(error: SettingError) -> Self {
        Self::Failed(unchecked(error))
    }
}

impl From<WriteError> for Unreserved {
    fn from(error: WriteError) -> Self {
        Self::Failed(if matches!(error, WriteError::Full { .. }) { error } else { unchecked(error) })
    }
}

impl From<RecordError> for Unreserved {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Setting(error) => error.into(),
            RecordError::Moved => Self::Failed(unchecked(error)),
            other => Self::Failed(WriteError::Limited { reason: other.to_string() }),
        }
    }
}

impl From<Unreserved> for WriteError {
    fn from(error: Unreserved) -> Self {
        match error {
            Unreserved::Short(Shortage::Exceeds(reason)) => WriteError::Limited { reason },
            Unreserved::Short(Shortage::Uncounted) => unchecked("it has not been counted yet"),
            Unreserved::Failed(error) => error,
        }
    }
}

/// The campaign is surely unchanged, even if the result of a reservation is unknown.
fn unchecked(why: impl std::fmt::Display) -> WriteError {
    let reason = format!("the owner's credit could not be checked: {why}");
    WriteError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS }
}

impl<'a> Admission<'a> {
    pub(super) fn new(management: &'a Management, caller: &'a Caller) -> Self {
        Self {
            management,
            caller,
            caught_up: Mutex::default(),
            counted: Mutex::default(),
            foreseen: Default::default(),
        }
    }

    /// Brings this node's copy of an owner's terms and credit up to date. The other methods use that copy.
    pub(super) async fn catch_up(&self, owner: &str, deadline: Instant) -> Result<(), ReadError> {
        let accounts = &self.management.accounts;
        let shard = accounts.shard_of(owner);
        if accounts.are_used() && !self.caught_up.lock().contains(&shard) {
            Box::pin(accounts.catch_up(shard, deadline)).await?;
            self.caught_up.lock().insert(shard);
        }
        Ok(())
    }

    /// The terms that bind the caller for this owner.
    pub(super) fn terms(&self, owner: &str) -> Option<OwnerTerms> {
        if self.caller.owners.is_empty() { None } else { terms_of(self.management, &record(self.management, owner)) }
    }

    /// Brings the owner's name into its normal form, and fills in the defaults of the token and of the terms.
    pub(super) async fn complete(
        &self,
        given: &CampaignSpec,
        old: Option<&Spec>,
        deadline: Instant,
    ) -> Result<CampaignSpec, ReadError> {
        let name = owners::normal(&given.owner);
        let mut bound = self.caller.owners.iter().map(|owner| owners::normal(owner));
        let owner = match old {
            // A name that an earlier release has stored in another form stays, or the campaign would change its owner.
            Some(old) if owners::normal(&old.owner) == name => old.owner.clone(),
            _ if name.is_empty() => {
                bound.next().filter(|only| bound.all(|other| other == *only)).unwrap_or(name).into()
            }
            _ => name.into(),
        };
        let given = CampaignSpec { owner, ..given.clone() };
        let owner = old.map_or(&given.owner, |old| &old.owner);
        self.catch_up(owner, deadline).await?;
        self.catch_up(&given.owner, deadline).await?;
        Ok(match self.caller.covers(owner).then(|| self.terms(owner)).flatten() {
            Some(terms) => terms::complete(&terms, &given, old.map(to_wire).as_ref()),
            None => given,
        })
    }

    /// Refuses to resume the campaign of a suspended owner for a bound token.
    pub(super) async fn check_resume(&self, name: &str, deadline: Instant) -> Result<(), ApiError> {
        if self.caller.owners.iter().all(|owner| self.check_not_suspended(owner).is_ok()) {
            return Ok(());
        }
        let found = self.management.campaigns.find(name, deadline).await?.seen_by(self.caller).campaign;
        let spec = found.as_ref().and_then(|view| view.campaign.spec.as_ref());
        spec.map_or(Ok(()), |spec| self.check_not_suspended(&spec.owner))
    }

    fn check_not_suspended(&self, owner: &str) -> Result<(), ApiError> {
        if !self.management.blocked.is_suspended(owner) {
            return Ok(());
        }
        Err(WriteError::Limited { reason: format!("the owner {owner:?} is suspended. Ask the operator") }.into())
    }

    /// Checks valid settings against the suspensions and the terms of their owners.
    fn check_terms(&self, old: Option<&Spec>, new: &Spec) -> Result<(), ApiError> {
        if self.caller.owners.is_empty() {
            return Ok(());
        }
        let former = old.map(|old| &old.owner).filter(|former| **former != new.owner);
        for owner in former.into_iter().chain([&new.owner]) {
            self.check_not_suspended(owner)?;
            let Some(terms) = self.terms(owner) else { continue };
            let violations = terms::violations(&terms, &to_wire(new), old.map(to_wire).as_ref());
            if !violations.is_empty() {
                return Err(ApiError::Invalid(violations));
            }
        }
        Ok(())
    }

    /// The booking of a write, if a credit limit or a quota applies to it.
    pub(super) fn booking<'b>(&self, old: Option<&'b Campaign>, new: &'b Spec) -> Option<Booking<'b>> {
        let quota = self.terms(&new.owner).map_or(0, |terms| terms.max_campaigns());
        let booking =
            Booking { old, new, quota, default_limit_micros: self.management.default_limit_micros(), exposure: None };
        booking.is_limited(&record(self.management, &new.owner)).then_some(booking)
    }

    /// Reserves what a write books, and then makes the write with the stamp of that reservation.
    pub(super) async fn book<T, F: Future<Output = Result<T, WriteError>>>(
        &self,
        booking: Option<Booking<'_>>,
        deadline: Instant,
        write: impl Fn(Option<u64>) -> F,
    ) -> Result<T, WriteError> {
        let Some(mut booking) = booking else { return write(None).await };
        let management = self.management;
        let owner = &*owners::normal(&booking.new.owner);
        let turn = timeout_at(deadline, self.management.bookings[owners::part_of(owner)].lock()).await;
        let _turn = turn.map_err(|_| unchecked("too many other writes are waiting"))?;
        let mut was_fenced = false;
        for _ in 0..TRIES {
            let now_ms = verified_ms(self.management, deadline).await?;
            let mut count = None;
            if booking.old.is_some() {
                count = Box::pin(management.current_record(owner, deadline)).await.map_err(unchecked)?.count;
                let at_ms = count.map_or(now_ms, |count| count.at_ms.max(now_ms));
                booking.exposure =
                    Box::pin(management.exposure(booking.new, at_ms, deadline)).await.map_err(unchecked)?;
            }
            let has_surplus = booking.surplus_micros(now_ms) > 0;
            let reserve = |edit: &mut AccountEdit| {
                // A later count may lack tokens that the exposure still has.
                if has_surplus && edit.record.count != count {
                    return Err(Unreserved::Short(Shortage::Uncounted));
                }
                booking.reserve(&mut edit.record, now_ms).map_err(Unreserved::Short)
            };
            match Box::pin(management.change_account(Target::of(owner), deadline, &reserve)).await {
                Ok(stamp) => match write(Some(stamp)).await {
                    Err(WriteError::Refused { refusal: Refusal::Fenced, .. }) if was_fenced => {}
                    // A new stamp usually passes. Otherwise a count learns how high the fences are.
                    Err(WriteError::Refused { refusal: Refusal::Fenced, .. }) => {
                        was_fenced = true;
                        self.counted.lock().remove(owner);
                        continue;
                    }
                    written => {
                        if has_surplus {
                            self.counted.lock().remove(owner);
                        }
                        return written;
                    }
                },
                Err(Unreserved::Short(Shortage::Uncounted)) => {}
                Err(Unreserved::Short(_)) if !self.counted.lock().contains(owner) => {}
                Err(error) => return Err(error.into()),
            }
            Box::pin(recount(self.management, owner, deadline)).await?;
            self.counted.lock().insert(owner.to_owned());
        }
        Err(unchecked("other writes kept interfering"))
    }

    /// Tells whether a booking would fit after those that this call has foreseen before. It changes nothing.
    pub(super) async fn foresee(&self, booking: Option<Booking<'_>>, deadline: Instant) -> Result<(), ApiError> {
        let Some(mut booking) = booking else { return Ok(()) };
        let record = record(self.management, &booking.new.owner);
        let now_ms = verified_ms(self.management, deadline).await?;
        let mut foreseen = self.foreseen.lock().await;
        let booked = match foreseen.get(&record.name) {
            Some(booked) => *booked,
            None => Box::pin(count(self.management, &record.name, deadline)).await?.1,
        };
        if booking.old.is_some() {
            booking.exposure = Box::pin(self.management.exposure(booking.new, now_ms, deadline)).await?;
        }
        let after = booking.add(&record, booked, booking.increase(now_ms, now_ms));
        foreseen.insert(record.name, *after.as_ref().unwrap_or(&booked));
        after.map(drop).map_err(|reason| WriteError::Limited { reason }.into())
    }
}

/// The time by which credit returns.
async fn verified_ms(management: &Management, deadline: Instant) -> Result<u64, WriteError> {
    management.verified_ms(deadline).await.map_err(unchecked)
}

/// An owner's record as this node knows it.
pub fn record(management: &Management, owner: &str) -> OwnerRecord {
    management.accounts.record(owner)
}

/// The terms in force for an owner.
pub fn terms_of(management: &Management, owner: &OwnerRecord) -> Option<OwnerTerms> {
    terms::in_force(
        owner.own_terms(),
        record(management, DEFAULTS).own_terms(),
        management.cluster_settings().late_window_ms,
    )
}

/// The tracks that an owner's campaigns or opt-ins may promote. Unlike the other terms, this binds every caller.
pub(super) fn allowed_tracks(management: &Management, owner: &str, is_opt_in: bool) -> Allowed {
    let own_tracks_only = terms_of(management, &record(management, owner)).is_some_and(|terms| terms.own_tracks_only());
    Allowed::of(management.shards.feature_level(), own_tracks_only, is_opt_in)
}

/// An owner's record and what it has booked in the shards, without the writes that are under way.
pub(super) async fn count(
    management: &Management,
    owner: &str,
    deadline: Instant,
) -> Result<(OwnerRecord, OwnerCount), ApiError> {
    let count = OwnerCount { at_ms: verified_ms(management, deadline).await?, ..OwnerCount::default() };
    // This node's copy may lack a form of the name that a count has found.
    let record = management.current_record(owner, deadline).await?;
    let (count, _) = management.count(&record, count, true, deadline).await?;
    Ok((record, count))
}

/// Counts what an owner has booked, and returns the rest of its reservations.
pub(super) async fn recount(management: &Management, owner: &str, deadline: Instant) -> Result<(), WriteError> {
    let now_ms = verified_ms(management, deadline).await?;
    let begin = |edit: &mut AccountEdit| Ok::<_, Unreserved>((edit.record.begin_count(now_ms), edit.record.clone()));
    let (count, record) = management.change_account(Target::of(owner), deadline, &begin).await?;
    let shard_fence = management.raise_fences(count.fence, deadline).await.map_err(unchecked)?;
    let has_limit = record.credit_micros(management.default_limit_micros()).is_some();
    let (count, spellings) = management.count(&record, count, has_limit, deadline).await.map_err(unchecked)?;
    let finish = |edit: &mut AccountEdit| {
        // A count that began in the directory has only the debts since the owner got a limit.
        if edit.record.credit_limit_micros.is_some() == record.credit_limit_micros.is_some() {
            edit.record.finish_count(count, shard_fence);
        }
        spellings.iter().for_each(|spelling| edit.record.add_spelling(spelling));
        Ok::<_, Unreserved>(())
    };
    Ok(management.change_account(Target::of(owner), deadline, &finish).await?)
}
