//! Plans against a real book and an independent model.

use andante_api::v1::SelectionAction::{self, Add, Remove, Replace};
use andante_base::wire_spec;
use andante_campaign::{
    book::{Book, opt_in_parts::owner_key},
    limits::{MICROS_MAX, OPT_IN_PART_TRACKS_MAX},
    proto::{CloseExpired, Command, OptInFence, SetOptInParts, SetState, Update, command::Kind},
};
use futures::executor::block_on;
use proptest::prelude::*;

use super::*;

const OWNER: &str = "north";
/// 15 January 2027.
const NOW_MS: u64 = 1_800_000_000_000;

struct Desk {
    book: Book,
    now_ms: u64,
    room: Room,
}

impl Desk {
    fn new(artists_max: usize) -> Self {
        let terms =
            terms_of(&wire_spec::to_book(&v1::CampaignSpec { goal_plays: MICROS_MAX, ..Default::default() }, 0));
        Self { book: Book::new(), now_ms: NOW_MS, room: Room { artists_max, terms, ..Room::default() } }
    }

    fn read(&self) -> Selection {
        let view = |state: &andante_campaign::book::CampaignState| OptInPartView {
            campaign: Some(state.to_proto()),
            known_tracks: state.spec.tracks.len() as u64,
            ..OptInPartView::default()
        };
        block_on(Selection::new(OWNER, self.book.campaigns().map(view).collect(), 0, self.now_ms))
    }

    fn write(&mut self, opt_in_part: Update) {
        let fence = Some(OptInFence { owner: owner_key(OWNER), stamp: 0 });
        let set = SetOptInParts { fence, opt_in_parts: vec![opt_in_part], author: None, now_ms: self.now_ms };
        assert_eq!(self.book.apply(&Command { kind: Some(Kind::SetOptInParts(set)) }).not_created, []);
        let selection = self.read();
        for month in [THIS_MONTH, NEXT_MONTH] {
            assert_eq!(
                artists_by_track(&selection, month).len() as u64,
                selection.len(month),
                "a track is carried twice"
            );
        }
    }

    /// Makes at most so many writes of a change, and returns its last plan.
    fn make(&mut self, change: &Change, mut writes_max: usize) -> Plan {
        loop {
            let plan = block_on(plan(&self.read(), change, &self.room));
            plan.writes.iter().take(writes_max).for_each(|write| self.write(write.clone()));
            writes_max = writes_max.saturating_sub(plan.writes.len());
            if !plan.is_first_half || writes_max == 0 {
                return plan;
            }
        }
    }
}

fn artists_by_track(selection: &Selection, month: usize) -> BTreeMap<String, String> {
    let carried =
        selection.opt_in_parts.iter().flat_map(|one| one.months[month].tracks.iter().map(move |track| (track, one)));
    carried.map(|(track, opt_in_part)| (track.clone(), opt_in_part.artist.clone())).collect()
}

fn change(action: SelectionAction, tracks: impl IntoIterator<Item = (u32, u32)>) -> Change {
    let tracks = tracks.into_iter().map(|(track, artist)| (format!("t-{track}"), format!("a-{artist}"))).collect();
    Change { action, tracks, ..Change::default() }
}

proptest! {
    #[test]
    fn a_change_that_fails_halfway_can_be_repeated_with_its_etag_and_then_equals_the_model(
        steps in prop::collection::vec(
            (0..3_usize, any::<bool>(), prop::collection::btree_map(0..10_u32, 0..4_u32, 1..8), 0..4_usize, 0..8_u32),
            1..10,
        ),
    ) {
        let mut desk = Desk::new(100);
        let mut model = [BTreeMap::new(), BTreeMap::new()];
        for ((action, from_next_month, tracks, writes, twist), request_hash) in steps.into_iter().zip(1..) {
            let action = [Replace, Add, Remove][action];
            let markets = (twist == 0 && action != Remove).then(|| vec![["DE", "SE"][request_hash as usize % 2].to_owned()]);
            let change = Change { from_next_month, request_hash, markets, ..change(action, tracks) };
            let etag = block_on(desk.read().etag(0));
            desk.make(&change, writes);
            prop_assert_eq!(block_on(desk.read().etag(request_hash)), etag);
            let plan = desk.make(&change, usize::MAX);
            prop_assert_eq!(block_on(desk.read().etag(0)), block_on(plan.after.etag(0)));
            prop_assert!(desk.make(&change, 0).writes.is_empty() && !desk.read().has_mixed_targets());
            for month in &mut model[usize::from(from_next_month)..] {
                month.retain(|track, _| action == Add || action == Remove && !change.tracks.contains_key(track));
                month.extend(change.tracks.clone().into_iter().filter(|_| action != Remove));
            }
            if twist >= 6 {
                (desk.now_ms, model[THIS_MONTH]) = (next_month_ms(desk.now_ms), model[NEXT_MONTH].clone());
                let close = CloseExpired { now_ms: desk.now_ms, purge_after_ms: u64::MAX, ..CloseExpired::default() };
                // Otherwise the next change meets opt-in parts that are not renewed yet.
                if twist == 7 {
                    desk.book.apply(&Command { kind: Some(Kind::CloseExpired(close)) });
                }
            }
            prop_assert_eq!(&[THIS_MONTH, NEXT_MONTH].map(|month| artists_by_track(&desk.read(), month)), &model);
            desk.book.check().unwrap();
        }
    }
}

#[test]
fn a_large_artist_gets_several_opt_in_parts_and_artists_beyond_the_limit_share_one() {
    let mut desk = Desk::new(3);
    let tracks = (0..1_210).map(|track| (track, if track < 1_200 { 0 } else { track }));
    let all = change(Replace, tracks);
    assert_eq!(desk.make(&all, usize::MAX).sharing_artists, 8);
    let mut sizes: Vec<_> =
        desk.read().opt_in_parts.into_iter().map(|one| (one.artist, one.months[0].tracks.len())).collect();
    sizes.sort();
    let full = OPT_IN_PART_TRACKS_MAX;
    let expected = [("", 8), ("a-0", 200), ("a-0", full), ("a-0", full), ("a-1200", 1), ("a-1201", 1)];
    assert_eq!(sizes, expected.map(|(artist, size)| (artist.to_owned(), size)));
    assert!(desk.make(&all, 0).writes.is_empty(), "the same file changes nothing");
}

#[test]
fn many_tracks_of_one_artist_fill_one_opt_in_part_after_the_other_and_use_freed_room_again() {
    let room = Desk::new(2).room;
    let tracks = 40 * OPT_IN_PART_TRACKS_MAX as u32;
    let first = block_on(plan(&Selection::default(), &change(Add, (0..tracks).map(|track| (track, 0))), &room)).after;
    let moved = change(Replace, (tracks / 2..tracks + tracks / 2).map(|track| (track, 0)));
    let fresh =
        first.opt_in_parts.iter().map(|opt_in_part| OptInPart { known_tracks: 0, ..opt_in_part.clone() }).collect();
    let second = block_on(plan(&Selection { opt_in_parts: fresh, ..first.clone() }, &moved, &room)).after;
    for selection in [first, second] {
        let names = BTreeSet::from_iter(selection.opt_in_parts.iter().map(|opt_in_part| &opt_in_part.name));
        assert_eq!((names.len(), selection.opt_in_parts.len(), selection.len(THIS_MONTH)), (40, 40, tracks.into()));
    }
}

#[test]
fn new_artists_in_every_upload_do_not_fill_the_cluster() {
    let mut selection = Selection::default();
    for round in 0..300 {
        let change = change(Replace, (0..2).map(|track| (2 * round + track, 2 * round + track)));
        selection = block_on(plan(&selection, &change, &Desk::new(2).room)).after;
    }
    assert_eq!((selection.opt_in_parts.len(), selection.len(THIS_MONTH)), (407, 2));
}

#[test]
fn a_paused_track_stays_paused_under_another_artist_after_a_withdrawal_and_a_year_later() {
    let mut desk = Desk::new(5);
    desk.make(&change(Add, [(1, 1)]), usize::MAX);
    let name = desk.read().opt_in_parts.remove(0).name;
    let set_state = |desk: &mut Desk, state: State| {
        let set = SetState { name: name.clone(), state: state.into(), now_ms: desk.now_ms, ..SetState::default() };
        desk.book.apply(&Command { kind: Some(Kind::SetState(set)) });
    };
    let add_again = |desk: &mut Desk| {
        desk.make(&change(Add, [(1, 2)]), usize::MAX);
        let selection = desk.read();
        let homes = block_on(selection.homes(|_| true))["t-1"];
        homes.map(|home| {
            home.map(|at| (selection.opt_in_parts[at].is_paused, selection.opt_in_parts[at].artist.clone()))
        })
    };
    let in_both_months = |is_paused: bool, artist: &str| [(); 2].map(|()| Some((is_paused, artist.to_owned())));
    set_state(&mut desk, State::Paused);
    assert_eq!(add_again(&mut desk), in_both_months(true, "a-1"));
    // Other tracks of the artist must not push it out of the opt-in part's memory.
    for first in [1_000, 2_000, 3_000] {
        desk.make(&change(Replace, (first..first + 600).map(|track| (track, 1))), usize::MAX);
    }
    desk.make(&Change { removes_all: true, ..change(Remove, []) }, usize::MAX);
    desk.now_ms += 366 * 86_400_000;
    let close = CloseExpired { now_ms: desk.now_ms, purge_after_ms: u64::MAX, ..CloseExpired::default() };
    desk.book.apply(&Command { kind: Some(Kind::CloseExpired(close)) });
    assert_eq!(add_again(&mut desk), in_both_months(true, "a-1"));
    set_state(&mut desk, State::Active);
    assert_eq!(add_again(&mut desk), in_both_months(false, "a-2"));
    desk.book.check().unwrap();
}

#[test]
fn a_change_that_was_scheduled_before_a_pause_does_not_end_it() {
    let mut desk = Desk::new(5);
    desk.make(&change(Add, [(1, 1), (2, 1)]), usize::MAX);
    let name = desk.read().opt_in_parts.remove(0).name;
    desk.make(&Change { from_next_month: true, ..change(Replace, [(1, 2)]) }, usize::MAX);
    let pause = SetState { name, state: State::Paused.into(), now_ms: desk.now_ms, ..SetState::default() };
    desk.book.apply(&Command { kind: Some(Kind::SetState(pause)) });
    desk.make(&block_on(desk.read().change_after_pause()), usize::MAX);
    desk.now_ms = next_month_ms(desk.now_ms);
    assert_eq!(desk.read().len(THIS_MONTH), 1);
    desk.make(&change(Add, [(2, 3)]), usize::MAX);
    assert_eq!(artists_by_track(&desk.read(), THIS_MONTH), change(Add, [(1, 1), (2, 1)]).tracks);
}

#[test]
fn opt_in_parts_get_a_new_billable_outcome_once_the_upgrade_is_finished() {
    let mut desk = Desk::new(3);
    desk.make(&change(Add, [(1, 1)]), usize::MAX);
    let old = desk.room.terms.billable;
    let new = andante_campaign::proto::Kind::Impression.into();
    desk.room.terms.billable = new;
    desk.make(&change(Add, []), usize::MAX);
    assert_eq!(desk.read().opt_in_parts[0].terms.billable, new);
    assert_ne!(old, new);
}

#[test]
fn a_taken_name_gives_way_to_one_that_nobody_could_foresee() {
    let mut desk = Desk::new(3);
    let usual = andante_campaign::opt_in_part_names::opt_in_part_name(OWNER, "a-1", 0);
    (desk.room.taken, desk.room.spare_part) = ([usual.clone()].into(), 77);
    desk.make(&change(Add, [(1, 1)]), usize::MAX);
    assert_eq!(desk.read().opt_in_parts[0].name, format!("{}77", usual.trim_end_matches('0')));
}

#[test]
fn months_begin_at_midnight_utc() {
    let february_ms = 1_801_440_000_000;
    assert_eq!([NOW_MS, february_ms - 1].map(next_month_ms), [february_ms; 2]);
    assert_eq!(next_month_ms(february_ms), february_ms + 28 * 86_400_000);
}

#[tokio::test]
async fn a_selection_is_not_older_than_its_latest_change_unless_that_is_far_ahead() {
    let month_ms = next_month_ms(1_800_000_000_000);
    for (updated_ms, at_ms) in [(0, month_ms - 170), (month_ms + 72, month_ms + 72), (2 * month_ms, month_ms + 59_830)]
    {
        let campaign = Some(andante_campaign::proto::Campaign { updated_ms, ..Default::default() });
        let views = vec![OptInPartView { campaign, ..OptInPartView::default() }];
        let selection = Selection::new("northlight", views, 0, month_ms - 170).await;
        assert_eq!((selection.at_ms, selection.next_month_ms), (at_ms, next_month_ms(at_ms)));
    }
}

#[test]
fn the_difference_of_one_track_indexes_only_its_opt_in_part() {
    let mut desk = Desk::new(100);
    desk.make(&change(Add, (0..100).map(|track| (track, track / 2))), usize::MAX);
    let before = desk.read();
    let after = desk.make(&change(Add, [(100, 0)]), usize::MAX).after;
    assert_eq!(block_on(difference::touched_tracks(&before, &after)), BTreeSet::from(["t-0", "t-1", "t-100"]));
    assert_eq!(block_on(difference(&before, &after)).changed_count, 1);
}
