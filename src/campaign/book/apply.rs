//! Dispatches commands, and applies those that create a campaign, update it or set its state.

use std::{collections::BTreeMap, sync::Arc};

use andante_machine::mutant;

use crate::{
    book::{
        Book, CampaignState, Effect, backup,
        cap_plays::groups::CapPlays,
        keys::campaign_key,
        late::LateReserve,
        ledger::Ledger,
        limits::*,
        refusals::{FENCED, NOT_ONE_BY_ONE, PAUSE_LOCKED, Refused, refused},
        request::{Asked, Known},
        safe::check_safe,
        unsaved::Part,
        version::Version,
    },
    proto::{
        Campaign, Command, Counters, Create, CreateMany, FeedEvent, NotCreated, Operation, OwnerCommand, Refusal,
        Reply, SetState, Spec, State, Update, command::Kind, owner_command,
    },
};

/// The request of a command that has neither a fingerprint nor a caller. The command adds its id.
const PLAIN: Asked<'static> = Asked { id: "", content: None, caller: None };
const NAME_TAKEN: &str = "a campaign of this name exists";
const OTHER_OWNER: &str = "the access token is not bound to this owner";

impl Book {
    /// Applies one command. A command that is not allowed changes nothing; the reply is a refusal.
    ///
    /// # Panics
    /// If an invariant of a ledger is broken, because continuing could overspend a budget.
    pub fn apply(&mut self, command: &Command) -> Reply {
        self.effects.clear();
        match &command.kind {
            Some(Kind::Restore(restore)) => self.restore_backup(restore),
            Some(kind) if self.waits_for_restore(kind) && !mutant!(DeliversTooEarly) => {
                backup::refuse_while_restoring(kind)
            }
            Some(Kind::Create(create)) => self.create(create, PLAIN),
            Some(Kind::CreateMany(many)) => self.create_many(many),
            Some(Kind::Update(update)) => self.update(update, PLAIN),
            Some(Kind::SetState(set)) => self.set_state(set, PLAIN),
            Some(Kind::Tick(tick)) => self.tick(tick),
            Some(Kind::Recall(recall)) => self.recall(recall),
            Some(Kind::Fence(fence)) => self.raise_fence(fence),
            Some(Kind::FenceOptIn(fence)) => self.fence_opt_in(fence),
            Some(Kind::SetOptInParts(set)) => self.set_opt_in_parts(set),
            Some(Kind::Settle(settle)) => self.settle(settle),
            Some(Kind::Reverse(reverse)) => self.reverse(reverse),
            Some(Kind::Feed(command)) => self.change_feed(command),
            Some(Kind::Adjust(adjustment)) => self.adjust(adjustment),
            Some(Kind::Account(change)) => self.change_account(change),
            Some(Kind::Notice(notice)) => {
                self.feed_rights(notice, Vec::new());
                Reply::default()
            }
            Some(Kind::Register(change)) => self.change_register(change),
            Some(Kind::SetRestrictions(restrictions)) => self.set_restrictions(restrictions),
            Some(Kind::CloseExpired(close)) => self.close_expired(close),
            Some(Kind::SetShardTime(set)) => self.set_shard_time(set.now_ms),
            Some(Kind::Delete(delete)) => self.delete(delete, PLAIN, false),
            Some(Kind::Owner(OwnerCommand { content, command, caller })) => {
                let asked = Asked { id: "", content: *content, caller: caller.as_ref() };
                match command {
                    Some(owner_command::Command::Create(create)) => self.create(create, asked),
                    Some(owner_command::Command::Update(update)) => self.update(update, asked),
                    Some(owner_command::Command::SetState(set)) => self.set_state(set, asked),
                    Some(owner_command::Command::Delete(delete)) => self.delete(delete, asked, true),
                    None => unknown(),
                }
            }
            None => unknown(),
        }
    }

    pub(super) fn create(&mut self, create: &Create, asked: Asked<'_>) -> Reply {
        let Some(spec) = &create.spec else {
            return refused(Refusal::Invalid, "settings are missing");
        };
        if create.request_id.len() > REQUEST_ID_BYTES_MAX {
            return refused(Refusal::Invalid, "the request id is too long");
        }
        let key = campaign_key(&spec.name);
        let asked = Asked { id: &create.request_id, ..asked };
        if !asked.covers(&spec.owner) {
            return refused(Refusal::Invalid, OTHER_OWNER);
        }
        if let Some(reply) = self.reply_to_retry_after_deletion(&spec.name, asked, Operation::Create) {
            return reply;
        }
        if let Some(at) = self.by_key.get(&key).copied() {
            let state = self.state(at);
            if state.spec.name != spec.name {
                return refused(Refusal::NameCollision, "another name has the same hash. Choose a different name");
            }
            if !asked.covers(&state.spec.owner) {
                return refused(Refusal::AlreadyExists, NAME_TAKEN);
            }
            return reply_to_retry(state, asked, Operation::Create).unwrap_or_else(|| {
                let campaign = Some(state.to_proto());
                Reply { campaign, ..refused(Refusal::AlreadyExists, NAME_TAKEN) }
            });
        }
        if self.is_fenced(asked) {
            return refused(Refusal::Fenced, FENCED);
        }
        if let Err(field) = check_safe(spec) {
            return refused(Refusal::Invalid, format!("{field} is invalid"));
        }
        if self.len() >= CAMPAIGNS_PER_SHARD_MAX || self.next_incarnation == u32::MAX {
            return refused(Refusal::ShardFull, "the shard has reached its maximum number of campaigns");
        }

        let now_ms = self.time(create.now_ms);
        let mut state = CampaignState {
            key,
            incarnation: self.next_incarnation,
            revision: 0,
            state: State::Active,
            created_ms: now_ms,
            creator: asked.caller.and_then(|caller| caller.author.clone()).map(Arc::new),
            updated_ms: now_ms,
            ended_ms: 0,
            plan_from_ms: 0,
            plan_from_micros: 0,
            plan_stopped_ms: 0,
            pause_locked: false,
            ledger: Ledger::new(spec.budget_micros),
            longest_late_window_ms: spec.late_window_ms,
            late_reserve: LateReserve::default(),
            next_allowance: 1,
            recalled_below: 0,
            recall_ms: 0,
            counters: Counters::default(),
            control: None,
            open: BTreeMap::new(),
            closed: BTreeMap::new(),
            cap_plays: CapPlays::default(),
            tracks: Vec::new(),
            restrictions: Arc::default(),
            stops: None,
            token_terms: Vec::new(),
            skipped_from: Vec::new(),
            earliest_day: 0,
            cut_reserves: Vec::new(),
            awaits_late_plays: false,
            spares_ledger: false,
            requests: Arc::default(),
            deleted_once: false,
            leaves_ledger: false,
            spec: Arc::new(spec.clone()),
        };
        state.changed(asked, Operation::Create, now_ms);
        self.next_incarnation += 1;
        self.changes.meta = true;
        let at = self.insert(state);
        self.feed_change(at, FeedEvent::Created, None, asked.caller);
        self.record_opt_in(at, asked.caller, now_ms);
        self.after_change(at)
    }

    fn create_many(&mut self, many: &CreateMany) -> Reply {
        let create = |(position, create)| {
            let reply = self.create(create, Asked { caller: many.caller.as_ref(), ..PLAIN });
            let refusal = reply.refusal;
            let is_created = refusal == Refusal::Unspecified as i32 && reply.campaign.is_some();
            (!is_created).then_some(NotCreated { position, refusal, detail: reply.detail })
        };
        Reply { not_created: (0..).zip(&many.campaigns).filter_map(create).collect(), ..Reply::default() }
    }

    pub(super) fn update(&mut self, update: &Update, asked: Asked<'_>) -> Reply {
        let Some(spec) = &update.spec else {
            return refused(Refusal::Invalid, "settings are missing");
        };
        let expected = Version { incarnation: update.expected_incarnation, revision: update.expected_revision };
        let asked = Asked { id: &update.request_id, ..asked };
        self.owner_command(&spec.name, asked, Operation::Update, expected, |book, at| {
            book.replace_settings(at, spec, update, asked)
        })
    }

    fn replace_settings(&mut self, at: u32, spec: &Spec, update: &Update, asked: Asked<'_>) -> Result<(), Refused> {
        let state = self.state(at);
        if !matches!(state.state, State::Active | State::Paused) {
            return Err(Refused::new(Refusal::WrongState, "the campaign has been ended or deleted"));
        }
        if self.is_fenced(asked) {
            return Err(Refused::new(Refusal::Fenced, FENCED));
        }
        if spec.opt_in.is_some() != state.spec.opt_in.is_some() {
            return Err(Refused::new(Refusal::Invalid, NOT_ONE_BY_ONE));
        }
        if spec.billable != state.spec.billable && !(update.changes_billable && spec.opt_in.is_some()) {
            return Err(Refused::new(
                Refusal::Invalid,
                "the billable outcome can't be changed after the campaign is created",
            ));
        }
        if spec.counts_plays != state.spec.counts_plays {
            return Err(Refused::new(Refusal::Invalid, "a campaign can't change between money and plays"));
        }
        if !asked.covers(&spec.owner) {
            return Err(Refused::new(Refusal::Invalid, OTHER_OWNER));
        }
        if !mutant!(BudgetCutAccepted) {
            self.check_budget(state, spec, update.keeps_terms, asked.accepted_loss_micros())?;
        }
        let changes_hands = update.keeps_terms && spec.owner != state.spec.owner;
        if changes_hands && state.token_terms.len() >= TOKEN_TERMS_MAX {
            let detail = "the campaign's owner has changed too often within its late window. Create another campaign";
            return Err(Refused::new(Refusal::Invalid, detail));
        }
        check_safe(spec).map_err(|field| Refused::new(Refusal::Invalid, format!("{field} is invalid")))?;

        let late_reserve = self.late_reserve(spec, if update.keeps_terms { state.created_ms } else { 0 });
        let now_ms = self.time(update.now_ms);
        let cut_reserves = update.keeps_terms.then(|| self.cut_reserves_after(state, spec));
        self.longest_late_window_ms = self.longest_late_window_ms.max(spec.late_window_ms);
        self.change_indexed(at, |state| {
            state.ledger.set_budget(spec.budget_micros).expect("checked above");
            let terms = |spec: &Spec| {
                [spec.price_micros, spec.hold_ms, spec.min_stream_ms, spec.daily_cap_micros, spec.late_window_ms]
            };
            let changes_zone = spec.time_zone != state.spec.time_zone;
            if update.recalls && (terms(spec) != terms(&state.spec) || changes_zone) || changes_hands {
                state.recalled_below = state.next_allowance;
            }
            if let Some(cut_reserves) = cut_reserves {
                state.cut_reserves = cut_reserves;
                state.record_missing_terms(now_ms);
                if changes_zone {
                    state.keep_day(now_ms);
                }
            }
            state.recall_ms = 0;
            state.longest_late_window_ms = state.longest_late_window_ms.max(spec.late_window_ms);
            state.late_reserve = late_reserve;
            let planned = |spec: &Spec| [spec.budget_micros, spec.daily_cap_micros, spec.start_ms, spec.end_ms];
            let replans = update.replans || update.keeps_plan && planned(spec) != planned(&state.spec);
            if update.keeps_plan {
                state.keep_plan();
            }
            state.spec = Arc::new(spec.clone());
            state.changed(asked, Operation::Update, now_ms);
            if replans {
                state.replan(now_ms);
            }
        });
        self.list_owners(&spec.name, [spec.owner.as_str()]);
        self.drop_outdated_restrictions(at, changes_hands);
        self.mark_unsaved(at, Part::Settings);
        Ok(())
    }

    fn set_state(&mut self, set: &SetState, asked: Asked<'_>) -> Reply {
        let (to, operation) = match set.state() {
            State::Active => (State::Active, Operation::Resume),
            State::Paused => (State::Paused, Operation::Pause),
            State::Ended => (State::Ended, Operation::End),
            State::Deleting => (State::Deleting, Operation::Delete),
            State::Unspecified => return refused(Refusal::Invalid, "no such state"),
        };
        let expected = Version { incarnation: set.expected_incarnation, revision: set.expected_revision };
        let asked = Asked { id: &set.request_id, ..asked };
        self.owner_command(&set.name, asked, operation, expected, |book, at| {
            let from = book.state(at).state;
            let allowed = match from {
                State::Active | State::Paused => true,
                State::Ended => matches!(to, State::Ended | State::Deleting),
                State::Deleting | State::Unspecified => to == State::Deleting,
            };
            if !allowed {
                return Err(Refused::new(Refusal::WrongState, "the campaign has been ended or deleted"));
            }
            if to == State::Active && book.state(at).is_locked_for(asked) {
                return Err(Refused::new(Refusal::WrongState, PAUSE_LOCKED));
            }
            if from != to {
                let now_ms = book.time(set.now_ms);
                book.change_indexed(at, |state| {
                    if to == State::Active {
                        state.plan_stopped_ms = 0;
                    } else if set.keeps_plan {
                        state.keep_plan();
                    }
                    state.state = to;
                    if to == State::Ended {
                        // 0 means "not ended".
                        state.ended_ms = now_ms.max(1);
                    }
                    state.changed(asked, operation, now_ms);
                    if set.replans {
                        state.replan(now_ms);
                    }
                });
            } else if set.remember_unchanged && !asked.id.is_empty() {
                book.state_mut(at).remember(asked, operation);
                book.mark_unsaved(at, Part::Ledger);
            }
            book.update_pause_lock(at, asked);
            Ok(())
        })
    }

    /// Does the work that update, set state and delete have in common. It finds the campaign, recognises a retry,
    /// checks the expected version, runs `change` and builds the reply.
    pub(super) fn owner_command(
        &mut self,
        name: &str,
        asked: Asked<'_>,
        operation: Operation,
        expected: Version,
        change: impl FnOnce(&mut Self, u32) -> Result<(), Refused>,
    ) -> Reply {
        if asked.id.len() > REQUEST_ID_BYTES_MAX {
            return refused(Refusal::Invalid, "the request id is too long");
        }
        if let Some(reply) = self.reply_to_retry_after_deletion(name, asked, operation) {
            return reply;
        }
        let Some(at) = self.by_name.get(name).copied().filter(|at| asked.covers(&self.state(*at).spec.owner)) else {
            let is_covered =
                |deleted: &&Arc<Campaign>| deleted.spec.as_ref().is_some_and(|spec| asked.covers(&spec.owner));
            let campaign = self.deleted_campaign(name).filter(is_covered).map(|deleted| (**deleted).clone());
            return Reply { campaign, ..refused(Refusal::NotFound, "no campaign of this name") };
        };
        let state = self.state(at);
        if let Some(reply) = reply_to_retry(state, asked, operation) {
            return reply;
        }
        // The feed has every change, even one without a caller.
        let is_logged = asked.caller.is_some() || self.feed.has_readers();
        let revision = state.revision;
        let before = is_logged.then(|| state.clone());
        let current = Version { incarnation: state.incarnation, revision };
        // An operator can pause, resume and delete an opt-in part.
        let is_bound = asked.caller.is_some_and(|caller| !caller.owners.is_empty());
        let done = if state.spec.opt_in.is_some() && (is_bound || operation == Operation::End) {
            Err(Refused::new(Refusal::Invalid, NOT_ONE_BY_ONE))
        } else if expected.admits(current) {
            change(self, at)
        } else if (Version { revision: 0, ..expected }).admits(current) {
            let detail = format!("the campaign has changed: its revision is {revision}, not {}", expected.revision);
            Err(Refused::new(Refusal::StaleRevision, detail))
        } else {
            let current = current.incarnation;
            let expected = expected.incarnation;
            let detail =
                format!("another campaign of this name exists now: its incarnation is {current}, not {expected}");
            Err(Refused::new(Refusal::StaleRevision, detail))
        };
        match done {
            // A forced deletion may have ended the wait of an earlier one.
            Ok(()) if self.state(at).revision == revision => self.reply_after_removal(at),
            Ok(()) => {
                if let Some(before) = before {
                    asked.caller.into_iter().for_each(|caller| self.record_change(at, &before, caller));
                    let event =
                        if self.state(at).state == State::Deleting { FeedEvent::Deleted } else { FeedEvent::Updated };
                    self.feed_change(at, event, Some(&before), asked.caller);
                }
                self.record_opt_in(at, asked.caller, self.state(at).updated_ms);
                self.after_change(at)
            }
            Err(refused) => Reply { campaign: Some(self.state(at).to_proto()), ..refused.into_reply() },
        }
    }

    /// Returns the reply that a request to create or update a campaign would get because its id was already used. It is
    /// `None` if the id is new. A book that is being restored cannot tell, and refuses.
    pub fn earlier_reply(&self, name: &str, asked: Asked<'_>, operation: Operation) -> Option<Reply> {
        if self.is_restoring() {
            return Some(backup::refuse_while_restoring(&Kind::Owner(OwnerCommand::default())));
        }
        if let Some(reply) = self.reply_to_retry_after_deletion(name, asked, operation) {
            return Some(reply);
        }
        let state = self.stored(campaign_key(name))?.state();
        if state.spec.name != name || !asked.covers(&state.spec.owner) {
            return None;
        }
        reply_to_retry(&state, asked, operation)
    }

    /// Returns the reply to a request whose id was already used for a deleted campaign with this name.
    fn reply_to_retry_after_deletion(&self, name: &str, asked: Asked<'_>, operation: Operation) -> Option<Reply> {
        let owner =
            self.deleted_campaign(name).and_then(|deleted| deleted.spec.as_ref()).map_or("", |spec| &spec.owner);
        match self.deletions.knows(campaign_key(name), owner, asked, operation) {
            Known::New => None,
            Known::Applied => Some(Reply { repeated: true, ..Reply::default() }),
            Known::Other(request) => Some(refused(Refusal::RequestReused, asked.clash(operation, request))),
        }
    }

    /// Changes a campaign's settings or state, with the indexes that depend on them.
    pub(super) fn change_indexed(&mut self, at: u32, change: impl FnOnce(&mut CampaignState)) {
        self.unindex(at);
        change(self.state_mut(at));
        self.index(at);
    }

    /// Finishes a change of settings or state. It marks the records, adds the effect, and removes the campaign if it is
    /// deleted and has no open allowance.
    fn after_change(&mut self, at: u32) -> Reply {
        self.mark_unsaved(at, Part::Ledger);
        let state = self.state(at);
        let key = state.key;
        let incarnation = state.incarnation;
        if state.revision == 1 {
            self.mark_unsaved(at, Part::Settings);
        }
        self.effects.events.push(Effect::Changed { key, incarnation });
        self.reply_after_removal(at)
    }

    /// Removes the campaign if that is due, and returns the reply with what is left of it.
    fn reply_after_removal(&mut self, at: u32) -> Reply {
        let key = self.state(at).key;
        self.remove_if_deleted(at);
        Reply { campaign: self.campaign(key).map(CampaignState::to_proto), ..Reply::default() }
    }

    /// Removes a campaign that is DELETING, has nothing open and awaits no late play or reversal.
    pub(super) fn remove_if_deleted(&mut self, at: u32) {
        let state = self.state(at);
        let has_plays = state.counters.billed > 0 || state.counters.expired > 0;
        if state.state == State::Deleting && state.open.is_empty() && !(state.awaits_late_plays && has_plays) {
            self.remove(at);
        }
    }
}

/// Returns the reply to a request whose id was already used for this campaign.
fn reply_to_retry(state: &CampaignState, asked: Asked<'_>, operation: Operation) -> Option<Reply> {
    let reply = match state.knows(asked, operation) {
        Known::New => return None,
        Known::Applied => Reply { repeated: true, ..Reply::default() },
        Known::Other(request) => refused(Refusal::RequestReused, asked.clash(operation, request)),
    };
    Some(Reply { campaign: Some(state.to_proto()), ..reply })
}

/// Returns the reply to a command that only a later version understands.
fn unknown() -> Reply {
    refused(Refusal::UnknownCommand, "the command is unknown to this version")
}
