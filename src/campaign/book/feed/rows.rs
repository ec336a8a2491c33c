//! Makes the rows of the feed.

use std::collections::BTreeMap;

use crate::{
    book::{
        Book, CampaignState,
        allowance::Note,
        histories::{self, changed_fields},
        history::{Dimension, Tally},
        opt_in_parts::changes::{self as carried, TRACK_FIELDS},
        record_keys::CHECKED,
    },
    proto::{
        AccountEntry, Adjustment, Caller, Campaign, Description, FeedEvent, FeedRow, FieldChange, Kind, Outcome,
        Reverse, RightsNotice, Spec,
    },
};

/// What happened to a token.
pub(in crate::book) struct TokenRow<'a> {
    pub(in crate::book) event: FeedEvent,
    pub(in crate::book) outcome: &'a Outcome,
    /// The kind that was counted. A released or reversed token has none.
    pub(in crate::book) note: Option<Note>,
    pub(in crate::book) price_micros: u64,
    pub(in crate::book) issued_ms: u64,
    pub(in crate::book) day: u32,
    /// The token's owner, if that may differ from the campaign's.
    pub(in crate::book) owner: Option<String>,
    /// The command, if the play is reversed.
    pub(in crate::book) reversal: Option<&'a Reverse>,
}

impl Book {
    fn append_to_feed(&mut self, row: &FeedRow) {
        self.feed.append(row, &mut self.archive, &mut self.effects.dropped_rows);
        self.changes.meta = true;
    }

    /// Appends the row of a token, after the campaign's ledger has changed.
    #[inline]
    pub(in crate::book) fn feed_token(&mut self, at: u32, token: TokenRow<'_>, at_ms: u64) {
        let TokenRow { event, outcome, note, price_micros, issued_ms, day, owner, reversal } = token;
        if !self.feed.state.readers.iter().any(|reader| event != FeedEvent::Recorded || reader.all_outcomes) {
            return;
        }
        let kind = match note {
            Some(Note::Impression) => Kind::Impression,
            Some(Note::Stream) => Kind::Stream,
            Some(Note::ShortStream) => Kind::ShortStream,
            Some(Note::Skip) => Kind::Skip,
            Some(Note::Save) => Kind::Save,
            None if event == FeedEvent::Recorded => Kind::NotUsed,
            None => Kind::Unspecified,
        };
        let Outcome { number, sequence, stream_ms, listener, hold_out, track, surface, market, arm, .. } = *outcome;
        let kind = kind.into();
        let issued_s = u32::try_from(issued_ms / 1_000).unwrap_or(u32::MAX);
        let outcome = Outcome {
            number,
            sequence,
            kind,
            stream_ms,
            listener,
            hold_out,
            track,
            surface,
            issued_s,
            market,
            arm,
            seal: outcome.seal,
            ..Outcome::default()
        };
        let mut row = FeedRow { outcome: Some(outcome), price_micros, day, ..row(event, self.state(at), at_ms) };
        row.owner = owner.unwrap_or(row.owner);
        if let Some(Reverse { reason, author, .. }) = reversal {
            (row.reason, row.author) = (reason.clone(), author.clone());
        }
        self.append_to_feed(&row);
    }

    /// Appends the row of a campaign that was created or changed. `before` is the campaign without the change.
    pub(in crate::book) fn feed_change(
        &mut self,
        at: u32,
        event: FeedEvent,
        before: Option<&CampaignState>,
        caller: Option<&Caller>,
    ) {
        if !self.feed.has_readers() {
            return;
        }
        let after = self.state(at);
        let mut changes =
            before.map_or_else(|| first_settings(&after.spec), |before| changed_fields(before, after, caller));
        // The caller has shortened the lists of tracks for the change log.
        changes.retain(|change| !TRACK_FIELDS.contains(&change.field.as_str()));
        let nothing = Spec::default();
        changes
            .extend(carried::tracks(before.map_or(&nothing, |before| &before.spec), &after.spec, |ids| ids.join("\n")));
        changes.iter_mut().for_each(|change| change.before_hash = 0);
        let author = caller.and_then(|caller| Some(caller.author.as_ref()?.name.clone())).unwrap_or_default();
        let description = caller.filter(|caller| caller.describes).map(|_| describe(&after.spec));
        self.append_to_feed(&FeedRow { author, changes, description, ..row(event, after, after.updated_ms) });
    }

    /// Appends the row with a campaign's totals, if it has billed. With `splits_owners`, each owner whom it has billed
    /// gets a row with the campaign's description, and a description alone is worth a row.
    pub(in crate::book) fn feed_totals(
        &mut self,
        event: FeedEvent,
        campaign: &Campaign,
        at_ms: u64,
        splits_owners: bool,
    ) {
        let Some(spec) = campaign.spec.as_ref().filter(|_| self.feed.has_readers()) else { return };
        let has_billed = campaign.settled_micros > 0;
        let description = splits_owners.then(|| describe(spec));
        if !has_billed && description.as_ref().is_none_or(|description| *description == Description::default()) {
            return;
        }
        let counters = campaign.counters.unwrap_or_default();
        let totals = FeedRow {
            event: event.into(),
            at_ms: at_ms.max(campaign.updated_ms),
            campaign: spec.name.clone(),
            incarnation: campaign.incarnation,
            owner: spec.owner.clone(),
            counts_plays: spec.counts_plays,
            settled_micros: campaign.settled_micros,
            credited_micros: counters.credited_micros,
            plays: counters.billed.saturating_sub(counters.reversed),
            description,
            ..FeedRow::default()
        };
        if !splits_owners || !has_billed {
            return self.append_to_feed(&totals);
        }
        let mut sum = Tally::default();
        for (owner, tally) in self.totals_by_owner(campaign) {
            sum += tally;
            self.append_to_feed(&FeedRow {
                owner,
                settled_micros: sum.micros.unsigned_abs(),
                credited_micros: sum.credited_micros.unsigned_abs(),
                plays: tally.billed.saturating_sub(tally.reversed).max(0).unsigned_abs(),
                amount_micros: Some(tally.micros.saturating_sub(tally.credited_micros)),
                ..totals.clone()
            });
        }
    }

    /// The totals of each owner whom an existing or a removed campaign has billed or credited.
    fn totals_by_owner(&self, campaign: &Campaign) -> BTreeMap<String, Tally> {
        let state = self.stored(campaign.key).map(|stored| stored.state());
        let state = state.filter(|state| state.incarnation == campaign.incarnation);
        let records = self.archive.records((campaign.key, campaign.incarnation));
        let history = histories::read(state.as_deref(), &records).expect(CHECKED);
        let mut totals = BTreeMap::new();
        let opening = history.opening.iter().map(|opening| (&*opening.owner, opening.tally));
        for (owner, tally) in opening.chain(history.periods(Dimension::Day).map(|day| (day.owner, day.tally))) {
            if tally.micros != 0 || tally.credited_micros != 0 {
                *totals.entry(owner.to_owned()).or_default() += tally;
            }
        }
        totals
    }

    /// Appends the row of an adjustment.
    pub(in crate::book) fn feed_adjustment(&mut self, event: FeedEvent, adjustment: &Adjustment, at_ms: u64) {
        if self.feed.has_readers() {
            let Adjustment { id, owner, amount_micros, reason, author, feeds_id, .. } = adjustment.clone();
            let event = event.into();
            let at_ms = at_ms.max(adjustment.at_ms);
            let day = adjustment.day();
            let amount_micros = Some(amount_micros);
            self.append_to_feed(&FeedRow {
                event,
                at_ms,
                owner,
                day,
                reason,
                author,
                amount_micros,
                entry_id: if feeds_id { id } else { String::new() },
                ..FeedRow::default()
            });
        }
    }

    /// Repeats an entry about a payment or a month. Its event gets a prefix, so that no consumer takes it for a new one.
    pub(in crate::book) fn feed_earlier_entry(
        &mut self,
        cause: FeedEvent,
        owner: &str,
        mut entry: AccountEntry,
        at_ms: u64,
    ) {
        if entry.key != 0 {
            entry.event.insert_str(0, "earlier_");
            entry.changes.push(FieldChange {
                field: "at_ms".into(),
                after: entry.at_ms.to_string(),
                ..Default::default()
            });
            self.feed_account_entry(cause, owner, &entry, at_ms);
        }
    }

    /// Appends the row of an account's entry. Readers add up the amounts of all rows, so the entry's is a change instead.
    pub(in crate::book) fn feed_account_entry(
        &mut self,
        cause: FeedEvent,
        owner: &str,
        entry: &AccountEntry,
        at_ms: u64,
    ) {
        if !self.feed.has_readers() || entry.is_copy {
            return;
        }
        let AccountEntry { id, event, author, reason, amount_micros, mut changes, .. } = entry.clone();
        if amount_micros != 0 {
            let after = amount_micros.to_string();
            changes.push(FieldChange { field: "amount_micros".into(), after, ..FieldChange::default() });
        }
        self.append_to_feed(&FeedRow {
            event: cause.into(),
            at_ms,
            owner: owner.to_owned(),
            entry_id: id,
            what: event,
            author,
            reason,
            changes,
            ..FeedRow::default()
        });
    }

    /// Appends the row of a change of a track's rights.
    pub(in crate::book) fn feed_rights(&mut self, notice: &RightsNotice, changes: Vec<FieldChange>) {
        if self.feed.has_readers() {
            let RightsNotice { track_id, owner, what, author, reason, now_ms } = notice.clone();
            self.append_to_feed(&FeedRow {
                event: FeedEvent::Rights.into(),
                at_ms: self.time(now_ms),
                owner,
                track_id,
                what,
                author,
                reason,
                changes,
                ..FeedRow::default()
            });
        }
    }
}

impl FeedRow {
    /// What the row adds to its owner's bill. In a campaign that counts plays, it is a number of plays.
    pub fn due_micros(&self) -> i64 {
        self.amount_micros.unwrap_or_else(|| match self.event() {
            FeedEvent::Opening | FeedEvent::Restored => {
                self.settled_micros.saturating_sub(self.credited_micros).cast_signed()
            }
            FeedEvent::Billed | FeedEvent::BilledLate => self.price_micros.cast_signed(),
            FeedEvent::Reversed => -self.price_micros.cast_signed(),
            _ => 0,
        })
    }
}

fn row(event: FeedEvent, state: &CampaignState, at_ms: u64) -> FeedRow {
    FeedRow {
        event: event.into(),
        at_ms,
        campaign: state.spec.name.clone(),
        incarnation: state.incarnation,
        owner: state.spec.owner.clone(),
        counts_plays: state.spec.counts_plays,
        settled_micros: state.ledger.settled_micros(),
        credited_micros: state.counters.credited_micros,
        ..FeedRow::default()
    }
}

fn describe(spec: &Spec) -> Description {
    let Spec { labels, display_name, time_zone, .. } = spec;
    Description { labels: labels.clone(), display_name: display_name.clone(), time_zone: time_zone.clone() }
}

/// The flight and the money of a new campaign, under their names in the API.
fn first_settings(spec: &Spec) -> Vec<FieldChange> {
    if spec.opt_in.is_some() {
        return carried::first(spec);
    }
    let Spec { start_ms, end_ms, budget_micros, price_micros, daily_cap_micros, .. } = *spec;
    let money = match spec.counts_plays {
        true => vec![("goal_plays", budget_micros), ("daily_cap_plays", daily_cap_micros)],
        false => vec![
            ("budget_micros", budget_micros),
            ("price_micros", price_micros),
            ("daily_cap_micros", daily_cap_micros),
        ],
    };
    let set = [("start_ms", start_ms), ("end_ms", end_ms)].into_iter().chain(money).filter(|(_, value)| *value > 0);
    set.map(|(field, value)| FieldChange { field: field.into(), after: value.to_string(), ..FieldChange::default() })
        .collect()
}
