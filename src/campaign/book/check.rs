//! Checks the invariants of a book from scratch.

use crate::{
    book::{
        Book, CampaignState, Due, archive::Records, feed::Feed, histories, history::SpendHistory, keys::campaign_key,
        ledger::Totals, limits::*, loss::SKIPS_REMEMBERED, record_keys::CampaignId, safe::check_safe, tails::Tails,
    },
    proto::{OptInLog, State},
};

impl Book {
    /// Checks every invariant. It reads the whole book, so it is meant for tests.
    ///
    /// # Errors
    /// The invariant that is broken, and where.
    pub fn check(&self) -> Result<(), String> {
        let mut found = [0; 7];
        let mut totals = Totals::default();
        if let Some((name, _)) = self.by_name.iter().find(|(name, at)| self.by_key.get(&campaign_key(name)) != Some(at))
        {
            return Err(format!("campaign {name}: its name points elsewhere"));
        }
        for (at, slot) in (0..).zip(&self.slots) {
            let Some(slot) = slot else { continue };
            let state = &slot.stored().state();
            let name = &state.spec.name;
            totals.add(state.money());
            let history = self.check_campaign(state)?;
            // The reserves count tokens of the tails, which a restore adds after the campaigns.
            if !self.is_restoring() {
                self.check_cut_reserves(state)?;
            }
            self.check_listed(state.key, history.iter().flat_map(SpendHistory::owners).chain([&*state.spec.owner]))?;
            if self.by_key.get(&state.key) != Some(&at) {
                return Err(format!("campaign {name}: its key points elsewhere"));
            }
            found[0] += 1;
            found[1] += state.open.len();
            found[2] += state.closed.len();
            found[3] += usize::from(self.purges.contains(&(state.over_since_ms(), state.key)));
            found[4] += usize::from(!state.cap_plays.is_empty());
            found[5] += usize::from(state.removal().is_some_and(|removal| self.removals.contains(&removal)));
            found[6] += usize::from(state.opt_in_part_due().is_some_and(|due| self.opt_in_parts_due.contains(&due)));
        }
        let indexed = [
            self.by_key.len(),
            self.closings.len(),
            self.closed_expiries.len(),
            self.purges.len(),
            self.listener_expiries.len(),
            self.removals.len(),
            self.opt_in_parts_due.len(),
        ];
        if found != indexed || self.by_name.len() != found[0] || found[0] + self.free_slots.len() != self.slots.len() {
            return Err(format!("indexes hold {indexed:?} entries, not {found:?}"));
        }
        if totals != self.totals {
            return Err(format!("its totals are {:?}, not {totals:?}", self.totals));
        }
        let removed = self.removed_campaigns();
        removed.iter().try_for_each(|id| self.check_listed(id.0, self.check_removed(*id)?.owners()))?;
        if removed.len() != self.removed.len() {
            return Err("the index of removed campaigns does not match the archive".into());
        }
        if Tails::load(&self.archive)? != self.tails {
            return Err("the index of the tails does not match the archive".into());
        }
        if Feed::load(self.feed.state().clone(), &self.archive)? != self.feed {
            return Err("the size of the feed does not match the archive".into());
        }
        self.check_tails()?;
        self.check_journal()?;
        self.check_accounts()?;
        self.check_register()?;
        self.check_former_tracks()?;
        self.check_restrictions()?;
        self.check_owners()?;
        self.check_deleted()
    }

    /// Checks that every tail belongs to an existing campaign.
    pub(super) fn check_tails(&self) -> Result<(), String> {
        match self
            .tails
            .campaigns()
            .find(|(key, incarnation)| self.stored(*key).is_none_or(|c| c.incarnation() != *incarnation))
        {
            Some((key, _)) => Err(format!("campaign {key:016x} has a tail, but it does not exist")),
            None => Ok(()),
        }
    }

    /// The histories that belong to no existing campaign.
    pub(super) fn removed_campaigns(&self) -> Vec<CampaignId> {
        let is_removed =
            |&(key, incarnation): &CampaignId| self.stored(key).is_none_or(|c| c.incarnation() != incarnation);
        self.archive.campaigns().into_iter().filter(is_removed).collect()
    }

    /// Checks the history of a removed campaign, and returns it.
    pub(super) fn check_removed(&self, id: CampaignId) -> Result<SpendHistory, String> {
        let checked = removed_history(id, &self.archive.records(id)).and_then(|history| {
            let is_assigned = (1..self.next_incarnation).contains(&id.1);
            if is_assigned { Ok(history) } else { Err("its incarnation has not been assigned yet".into()) }
        });
        checked.map_err(|broken| format!("removed campaign {:016x}: {broken}", id.0))
    }

    /// Checks the deletions and the final ledgers.
    pub(super) fn check_deleted(&self) -> Result<(), String> {
        self.deletions.check()?;
        self.final_ledgers.check()?;
        for deletion in self.deletions() {
            let key = deletion.campaign;
            // Incarnations grow: a campaign that exists now was created later.
            let is_gone = self.stored(key).is_none_or(|stored| stored.state().incarnation > deletion.incarnation);
            if !is_gone || !(1..self.next_incarnation).contains(&deletion.incarnation) {
                return Err(format!("campaign {key:016x}: incarnation {} was not deleted", deletion.incarnation));
            }
        }
        Ok(())
    }

    /// Checks one campaign and its entries in the indexes. Returns its history, if it has one.
    pub(super) fn check_campaign(&self, state: &CampaignState) -> Result<Option<SpendHistory>, String> {
        let checked = state.check().and_then(|()| self.check_indexed(state));
        let checked = checked.and_then(|()| state.check_history(&self.archive.records(state.id())));
        checked.map_err(|broken| format!("campaign {}: {broken}", state.spec.name))
    }

    fn check_indexed(&self, state: &CampaignState) -> Result<(), String> {
        for (number, allowance) in &state.open {
            if !self.closings.contains(&Due::closing(state.key, allowance)) {
                return Err(format!("allowance {number} is not due to close"));
            }
        }
        for (number, allowance) in &state.closed {
            if !self.closed_expiries.contains(&Due::forgetting(state.key, allowance)) {
                return Err(format!("allowance {number} is not due to be forgotten"));
            }
        }
        if state.forgets_listeners_ms().is_some_and(|at_ms| !self.listener_expiries.contains(&(at_ms, state.key))) {
            return Err("its listeners are not due to be forgotten".into());
        }
        if !(1..self.next_incarnation).contains(&state.incarnation) {
            return Err("its incarnation has not been assigned yet".into());
        }
        Ok(())
    }
}

/// Checks the history of a removed campaign by itself, and returns it.
pub(super) fn removed_history(id: CampaignId, records: &Records) -> Result<SpendHistory, String> {
    let history = histories::read(None, records)?;
    OptInLog::of(records)?;
    history.check()?;
    let campaign = &history.campaign;
    let key = campaign.spec.as_ref().map(|spec| campaign_key(&spec.name));
    let is_own = (campaign.key, campaign.incarnation) == id && key == Some(id.0) && campaign.deleted_ms > 0;
    if is_own { Ok(history) } else { Err("its history belongs to another campaign".into()) }
}

impl CampaignState {
    /// Checks that these records can be read and add up to the ledger. Returns their history, unless they are empty.
    pub(super) fn check_history(&self, records: &Records) -> Result<Option<SpendHistory>, String> {
        if records.is_empty() {
            return Ok(None);
        }
        let history = histories::read(Some(self), records)?;
        OptInLog::of(records)?;
        history.check().map(|()| Some(history))
    }

    /// Checks the invariants that concern only this campaign.
    pub(super) fn check(&self) -> Result<(), String> {
        self.cap_plays.check()?;
        let mut outstanding = 0_u64;
        let mut open_micros = 0_u64;
        for (number, allowance) in self.open.iter().chain(&self.closed) {
            allowance.check()?;
            if *number != allowance.number || *number >= self.next_allowance {
                return Err(format!("allowance {number} was never granted"));
            }
        }
        for (number, allowance) in &self.open {
            outstanding += u64::from(allowance.outstanding());
            open_micros = u64::from(allowance.outstanding())
                .checked_mul(allowance.price_micros)
                .and_then(|micros| open_micros.checked_add(micros))
                .ok_or_else(|| format!("allowance {number} is worth too much"))?;
        }
        let counters = &self.counters;
        let accounted = [counters.billed, counters.released, counters.expired, counters.shrunk, outstanding];
        for (holds, broken) in [
            (self.open.values().all(|allowance| allowance.is_open()), "open allowances are open"),
            (!self.closed.values().any(|allowance| allowance.is_open()), "closed allowances are closed"),
            (self.ledger.holds(), "settled + open <= budget"),
            (self.has_sound_restrictions(), "bars are sorted and belong to its tracks"),
            (counters.credited_micros <= self.ledger.settled_micros(), "only billed money is credited"),
            (counters.reversed.max(counters.billed_late) <= counters.billed, "late and reversed plays are billed"),
            (self.ledger.open_micros() == open_micros, "the reserved money equals that of the open allowances"),
            (self.ledger.budget_micros() == self.spec.budget_micros, "ledger and settings have the same budget"),
            (
                u128::from(counters.granted) == accounted.iter().map(|n| u128::from(*n)).sum(),
                "each token granted is accounted for",
            ),
            (self.open.len() <= OPEN_ALLOWANCES_OF_MANY_MAX, "the open allowances are within their limit"),
            (
                self.closed.len() <= CLOSED_ALLOWANCES_MAX + OPEN_ALLOWANCES_OF_MANY_MAX,
                "the closed allowances are within their limit",
            ),
            (self.requests.len() <= REQUESTS_REMEMBERED, "the remembered requests are within their limit"),
            (self.skipped_from.len() <= SKIPS_REMEMBERED, "the skipped ranges are within their limit"),
            (self.key == campaign_key(&self.spec.name), "the key is the name's hash"),
            (self.next_allowance >= 1 && self.revision >= 1, "allowance numbers and revisions start at 1"),
            (check_safe(&self.spec).is_ok(), "the settings are safe"),
            (self.state != State::Unspecified, "the state is set"),
            (self.state != State::Ended || self.ended_ms > 0, "an ended campaign has an end time"),
            (self.plan_from_ms <= TIME_MAX_MS, "the time of the latest change is in range"),
            (
                self.tracks.is_sorted_by(|a, b| (a.track, a.surface) < (b.track, b.surface)),
                "the plays are sorted by track",
            ),
            (self.recalled_below <= self.next_allowance, "only allowances that were granted are recalled"),
            (self.plan_from_micros <= self.ledger.settled_micros(), "the plan starts from settled money"),
            (
                self.state != State::Deleting || !self.open.is_empty() || self.awaits_late_plays,
                "a deleted campaign is removed with its last allowance or late window",
            ),
            (!self.awaits_late_plays || self.state == State::Deleting, "only a deleted campaign awaits its removal"),
            (self.has_valid_terms(), "the terms of its tokens are in order"),
        ] {
            if !holds {
                return Err(format!("an invariant is broken: {broken}"));
            }
        }
        Ok(())
    }
}
