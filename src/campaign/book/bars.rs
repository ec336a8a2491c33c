//! A *bar* keeps a campaign from promoting one of its tracks. The shard's leader decides on the bars from the track
//! register and the owner's terms. `apply` only records them, because the register is spread over all shards.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    book::{
        Book, CampaignState, Effect, keys::track_key, limits::REGISTER_TEXT_BYTES_MAX, records::Part, request::Asked,
    },
    proto::{Author, Bar, BarCause, Caller, CampaignBars, FeedEvent, FieldChange, Operation, Reply, SetBars, State},
};

/// The author of these changes in the change log and in the feed.
const AUTHOR: &str = "track register";
/// The bars that one entry of the change log names on each side.
const NAMED_MAX: usize = 10;

impl Bar {
    /// Why the track is barred, in words that its campaign's owner may read.
    pub fn why(&self) -> String {
        match (self.cause(), &*self.reason) {
            (BarCause::Ineligible, "") => "not eligible".into(),
            (BarCause::Ineligible, reason) => format!("not eligible: {reason}"),
            (BarCause::Unknown, _) => "not in the track register".into(),
            (BarCause::OtherOwner | BarCause::Unspecified, _) => "the owner does not hold its rights".into(),
        }
    }
}

impl CampaignState {
    /// The tracks that the campaign may promote now, in order. These are its tracks without the barred ones and those
    /// that its stops name.
    pub fn promotable_tracks(&self) -> impl Iterator<Item = &String> {
        self.spec.tracks.iter().filter(|track| self.bar_of(track).is_none() && !self.stops().names(track))
    }

    /// The bar on this track, if it has one.
    pub fn bar_of(&self, track: &str) -> Option<&Bar> {
        find(&self.bars, track)
    }

    /// Whether its bars are in order and belong to its tracks.
    pub(super) fn has_sound_bars(&self) -> bool {
        self.bars.is_sorted_by(|one, other| one.track < other.track) && self.bars.iter().all(|bar| self.can_have(bar))
    }

    fn can_have(&self, bar: &Bar) -> bool {
        let has_track = |tracks: &[String]| tracks.binary_search(&bar.track).is_ok();
        bar.reason.len() <= REGISTER_TEXT_BYTES_MAX
            && (has_track(&self.spec.tracks) || self.spec.next_month().is_some_and(|next| has_track(&next.tracks)))
    }
}

impl Book {
    /// The keys of the campaigns that bar the track with this key.
    pub fn campaigns_barring(&self, track: u64) -> impl Iterator<Item = u64> {
        self.barred.range((track, 0)..=(track, u64::MAX)).map(|(_, campaign)| *campaign)
    }

    /// The keys of the campaigns that have a bar, once for each bar.
    pub fn campaigns_with_bars(&self) -> impl Iterator<Item = u64> {
        self.barred.iter().map(|(_, campaign)| *campaign)
    }

    pub(super) fn set_bars(&mut self, command: &SetBars) -> Reply {
        let now_ms = self.time(command.now_ms);
        command.campaigns.iter().for_each(|asked| self.set_bars_of(asked, now_ms));
        command.carriers.iter().for_each(|asked| self.set_stops(asked, now_ms));
        Reply::default()
    }

    fn set_bars_of(&mut self, asked: &CampaignBars, now_ms: u64) {
        let Some(at) = self.by_key.get(&asked.campaign).copied() else { return };
        let before = self.state(at).clone();
        let is_current = (before.incarnation, before.revision) == (asked.incarnation, asked.revision);
        if !is_current || !matches!(before.state, State::Active | State::Paused) {
            return;
        }
        let dated = |bar: &Bar| {
            let since_ms = before.bar_of(&bar.track).map_or(now_ms, |known| known.since_ms);
            (bar.track.clone(), Bar { since_ms, ..bar.clone() })
        };
        let bars: BTreeMap<String, Bar> = asked.bars.iter().filter(|bar| before.can_have(bar)).map(dated).collect();
        if !self.replace_bars(at, bars.into_values().collect()) {
            return;
        }
        // The new revision also invalidates the quotes of the barred tracks.
        self.change_indexed(at, |state| {
            state.keep_plan();
            state.changed(Asked::from(""), Operation::Update, now_ms);
        });
        let changes = vec![logged(&before.bars, &self.state(at).bars)];
        let author = Some(Author { name: AUTHOR.into(), ..Author::default() });
        let caller = Caller { author, changes, describes: true, ..Caller::default() };
        self.record_change(at, &before, &caller);
        self.feed_change(at, FeedEvent::Updated, Some(&before), Some(&caller));
        self.record_opt_in(at, Some(&caller), now_ms);
        self.effects.events.push(Effect::Changed { key: before.key, incarnation: before.incarnation });
    }

    /// Drops the bars that an update has outdated. A new owner has passed its own terms, and must not read the reasons
    /// of the former one.
    pub(super) fn drop_outdated_bars(&mut self, at: u32, has_new_owner: bool) {
        let state = self.state(at);
        let kept = state.bars.iter().filter(|bar| !has_new_owner && state.can_have(bar)).cloned().collect();
        self.replace_bars(at, kept);
    }

    /// Gives a campaign these bars, which are sorted by track. Every change of bars passes through this function. It
    /// returns whether they have changed.
    fn replace_bars(&mut self, at: u32, bars: Vec<Bar>) -> bool {
        let before = self.state(at);
        if *before.bars == bars {
            return false;
        }
        let before = before.clone();
        self.unlist_bars(&before);
        self.barred.extend(entries(before.key, &bars));
        self.state_mut(at).bars = Arc::from(bars);
        self.mark(at, Part::Ledger);
        true
    }

    pub(super) fn list_bars(&mut self, state: &CampaignState) {
        self.barred.extend(entries(state.key, &state.bars));
    }

    pub(super) fn unlist_bars(&mut self, state: &CampaignState) {
        for entry in entries(state.key, &state.bars) {
            self.barred.remove(&entry);
        }
    }

    pub(super) fn check_bars(&self) -> Result<(), String> {
        let states = self.slots.iter().flatten().map(|slot| slot.stored().state());
        let all = states.flat_map(|state| entries(state.key, &state.bars).collect::<Vec<_>>()).collect();
        if self.barred == all { Ok(()) } else { Err("the index of bars does not match the campaigns".into()) }
    }
}

fn entries(campaign: u64, bars: &[Bar]) -> impl Iterator<Item = (u64, u64)> {
    bars.iter().map(move |bar| (track_key(&bar.track), campaign))
}

fn find<'a>(bars: &'a [Bar], track: &str) -> Option<&'a Bar> {
    bars.binary_search_by(|bar| bar.track.as_str().cmp(track)).ok().map(|at| &bars[at])
}

/// The entry of the change log. As for other lists, it has the removed entries and the added ones.
fn logged(before: &[Bar], after: &[Bar]) -> FieldChange {
    let listed = |mut names: Vec<String>| {
        let more = names.len().saturating_sub(NAMED_MAX);
        names.truncate(NAMED_MAX);
        names.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
    };
    let lifted = before.iter().filter(|bar| find(after, &bar.track).is_none()).map(|bar| bar.track.clone());
    let new = after.iter().filter(|bar| find(before, &bar.track) != Some(bar));
    let new = new.map(|bar| format!("{} ({})", bar.track, bar.why()));
    let before = listed(lifted.collect());
    let after = listed(new.collect());
    FieldChange { field: "barred_tracks".into(), before, after, before_hash: 0 }
}
