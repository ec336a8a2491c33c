//! A *restriction* keeps a campaign from promoting one of its tracks. The shard's leader decides on the restrictions from the track
//! register and the owner's terms. `apply` only records them, because the register is spread over all shards.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    book::{
        Book, CampaignState, Effect, keys::track_key, limits::REGISTER_TEXT_BYTES_MAX, request::Asked, unsaved::Part,
    },
    proto::{
        Author, Caller, CampaignRestrictions, FeedEvent, FieldChange, Operation, Reply, Restriction, RestrictionCause,
        SetRestrictions, State,
    },
};

/// The author of these changes in the change log and in the feed.
const AUTHOR: &str = "track register";
/// The restrictions that one entry of the change log names on each side.
const NAMED_MAX: usize = 10;

impl Restriction {
    /// Why the track is barred, in words that its campaign's owner may read.
    pub fn why(&self) -> String {
        match (self.cause(), &*self.reason) {
            (RestrictionCause::Ineligible, "") => "not eligible".into(),
            (RestrictionCause::Ineligible, reason) => format!("not eligible: {reason}"),
            (RestrictionCause::Unknown, _) => "not in the track register".into(),
            (RestrictionCause::OtherOwner | RestrictionCause::Unspecified, _) => {
                "the owner does not hold its rights".into()
            }
        }
    }
}

impl CampaignState {
    /// The tracks that the campaign may promote now, in order. These are its tracks without the barred ones and those
    /// that its stops name.
    pub fn promotable_tracks(&self) -> impl Iterator<Item = &String> {
        self.spec.tracks.iter().filter(|track| self.restriction_of(track).is_none() && !self.stops().names(track))
    }

    /// The restriction on this track, if it has one.
    pub fn restriction_of(&self, track: &str) -> Option<&Restriction> {
        find(&self.restrictions, track)
    }

    /// Whether its restrictions are in order and belong to its tracks.
    pub(super) fn has_sound_restrictions(&self) -> bool {
        self.restrictions.is_sorted_by(|one, other| one.track < other.track)
            && self.restrictions.iter().all(|restriction| self.can_have(restriction))
    }

    fn can_have(&self, restriction: &Restriction) -> bool {
        let has_track = |tracks: &[String]| tracks.binary_search(&restriction.track).is_ok();
        restriction.reason.len() <= REGISTER_TEXT_BYTES_MAX
            && (has_track(&self.spec.tracks) || self.spec.next_month().is_some_and(|next| has_track(&next.tracks)))
    }
}

impl Book {
    /// The keys of the campaigns that restriction the track with this key.
    pub fn campaigns_barring(&self, track: u64) -> impl Iterator<Item = u64> {
        self.barred.range((track, 0)..=(track, u64::MAX)).map(|(_, campaign)| *campaign)
    }

    /// The keys of the campaigns that have a restriction, once for each restriction.
    pub fn campaigns_with_restrictions(&self) -> impl Iterator<Item = u64> {
        self.barred.iter().map(|(_, campaign)| *campaign)
    }

    pub(super) fn set_restrictions(&mut self, command: &SetRestrictions) -> Reply {
        let now_ms = self.time(command.now_ms);
        command.campaigns.iter().for_each(|asked| self.set_restrictions_of(asked, now_ms));
        command.opt_in_parts.iter().for_each(|asked| self.set_stops(asked, now_ms));
        Reply::default()
    }

    fn set_restrictions_of(&mut self, asked: &CampaignRestrictions, now_ms: u64) {
        let Some(at) = self.by_key.get(&asked.campaign).copied() else { return };
        let before = self.state(at).clone();
        let is_current = (before.incarnation, before.revision) == (asked.incarnation, asked.revision);
        if !is_current || !matches!(before.state, State::Active | State::Paused) {
            return;
        }
        let dated = |restriction: &Restriction| {
            let since_ms = before.restriction_of(&restriction.track).map_or(now_ms, |known| known.since_ms);
            (restriction.track.clone(), Restriction { since_ms, ..restriction.clone() })
        };
        let restrictions: BTreeMap<String, Restriction> =
            asked.restrictions.iter().filter(|restriction| before.can_have(restriction)).map(dated).collect();
        if !self.replace_restrictions(at, restrictions.into_values().collect()) {
            return;
        }
        // The new revision also invalidates the quotes of the barred tracks.
        self.change_indexed(at, |state| {
            state.keep_plan();
            state.changed(Asked::from(""), Operation::Update, now_ms);
        });
        let changes = vec![logged(&before.restrictions, &self.state(at).restrictions)];
        let author = Some(Author { name: AUTHOR.into(), ..Author::default() });
        let caller = Caller { author, changes, describes: true, ..Caller::default() };
        self.record_change(at, &before, &caller);
        self.feed_change(at, FeedEvent::Updated, Some(&before), Some(&caller));
        self.record_opt_in(at, Some(&caller), now_ms);
        self.effects.events.push(Effect::Changed { key: before.key, incarnation: before.incarnation });
    }

    /// Drops the restrictions that an update has outdated. A new owner has passed its own terms, and must not read the reasons
    /// of the former one.
    pub(super) fn drop_outdated_restrictions(&mut self, at: u32, has_new_owner: bool) {
        let state = self.state(at);
        let kept = state
            .restrictions
            .iter()
            .filter(|restriction| !has_new_owner && state.can_have(restriction))
            .cloned()
            .collect();
        self.replace_restrictions(at, kept);
    }

    /// Gives a campaign these restrictions, which are sorted by track. Every change of restrictions passes through this function. It
    /// returns whether they have changed.
    fn replace_restrictions(&mut self, at: u32, restrictions: Vec<Restriction>) -> bool {
        let before = self.state(at);
        if *before.restrictions == restrictions {
            return false;
        }
        let before = before.clone();
        self.unlist_restrictions(&before);
        self.barred.extend(entries(before.key, &restrictions));
        self.state_mut(at).restrictions = Arc::from(restrictions);
        self.mark_unsaved(at, Part::Ledger);
        true
    }

    pub(super) fn list_restrictions(&mut self, state: &CampaignState) {
        self.barred.extend(entries(state.key, &state.restrictions));
    }

    pub(super) fn unlist_restrictions(&mut self, state: &CampaignState) {
        for entry in entries(state.key, &state.restrictions) {
            self.barred.remove(&entry);
        }
    }

    pub(super) fn check_restrictions(&self) -> Result<(), String> {
        let states = self.slots.iter().flatten().map(|slot| slot.stored().state());
        let all = states.flat_map(|state| entries(state.key, &state.restrictions).collect::<Vec<_>>()).collect();
        if self.barred == all { Ok(()) } else { Err("the index of bars does not match the campaigns".into()) }
    }
}

fn entries(campaign: u64, restrictions: &[Restriction]) -> impl Iterator<Item = (u64, u64)> {
    restrictions.iter().map(move |restriction| (track_key(&restriction.track), campaign))
}

fn find<'a>(restrictions: &'a [Restriction], track: &str) -> Option<&'a Restriction> {
    restrictions.binary_search_by(|restriction| restriction.track.as_str().cmp(track)).ok().map(|at| &restrictions[at])
}

/// The entry of the change log. As for other lists, it has the removed entries and the added ones.
fn logged(before: &[Restriction], after: &[Restriction]) -> FieldChange {
    let listed = |mut names: Vec<String>| {
        let more = names.len().saturating_sub(NAMED_MAX);
        names.truncate(NAMED_MAX);
        names.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
    };
    let lifted = before
        .iter()
        .filter(|restriction| find(after, &restriction.track).is_none())
        .map(|restriction| restriction.track.clone());
    let new = after.iter().filter(|restriction| find(before, &restriction.track) != Some(restriction));
    let new = new.map(|restriction| format!("{} ({})", restriction.track, restriction.why()));
    let before = listed(lifted.collect());
    let after = listed(new.collect());
    FieldChange { field: "barred_tracks".into(), before, after, before_hash: 0 }
}
