//! The track register against a plain map, and the restrictions of a campaign.

use std::collections::{BTreeMap, BTreeSet};

use andante_campaign::{
    book::{Book, RegisterPage, TrackRef},
    proto::{
        CampaignRestrictions, Command, RegisterChange, Restriction, RestrictionCause, SetRestrictions, Spec, Track,
        TrackChange, TrackResult, Update, command::Kind,
    },
    token::track_key,
};
use proptest::{collection::vec, option, prelude::*};

use crate::stage::{self, Stage, TRACKS};

const ISRCS: [&str; 2] = ["SEABC2700001", "SEABC2700002"];

fn change() -> impl Strategy<Value = TrackChange> {
    let title = option::of(prop_oneof![Just(0), Just(3), Just(900)].prop_map(|length| "x".repeat(length)));
    let isrc = option::of("(SEABC270000[12])?");
    let owner = option::of("(north|Åsa)?");
    let fields = ("[ab!é]{1,4}", title, isrc, owner, any::<Option<bool>>(), option::of("!?(why)?"), 0..5);
    fields.prop_map(|(id, title, isrc, owner, eligible, reason, kind)| TrackChange {
        id,
        title,
        artist: None,
        isrc,
        owner,
        eligible,
        reason,
        removes: kind == 0,
    })
}

fn apply_to(model: &mut BTreeMap<String, Track>, change: &TrackChange) -> TrackResult {
    if change.removes {
        return model.remove(&change.id).map_or(TrackResult::Unchanged, |_| TrackResult::Removed);
    }
    let before = model.get(&change.id).cloned();
    let track = model.entry(change.id.clone()).or_insert(Track { id: change.id.clone(), ..Track::default() });
    for (field, given) in
        [(&mut track.title, &change.title), (&mut track.isrc, &change.isrc), (&mut track.owner, &change.owner)]
    {
        given.iter().for_each(|given| field.clone_from(given));
    }
    match change.eligible {
        Some(true) => track.ineligible = None,
        Some(false) => drop(track.ineligible.get_or_insert_default()),
        None => {}
    }
    track.ineligible.iter_mut().zip(&change.reason).for_each(|(reason, given)| reason.clone_from(given));
    before.map_or(
        TrackResult::Created,
        |before| if before == *track { TrackResult::Unchanged } else { TrackResult::Updated },
    )
}

fn tracks(book: &Book) -> Vec<Track> {
    let pages: Vec<RegisterPage> = book.register_pages_from("").collect();
    pages.iter().flat_map(RegisterPage::tracks).map(TrackRef::to_track).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_register_behaves_like_a_map_across_restarts_and_a_restore(batches in vec(vec(change(), 0..40), 1..8)) {
        let mut stage = Stage::new(0);
        let mut model = BTreeMap::new();
        for changes in batches {
            let stamp = stage.book.rights_stamp();
            let before = model.clone();
            let expected: Vec<TrackResult> = changes.iter().map(|change| apply_to(&mut model, change)).collect();
            let command = Kind::Register(RegisterChange { changes: changes.clone(), tracks_max: u64::MAX, ..Default::default() });
            let mut restarted = Book::restore(stage.book.snapshot()).expect("the records make a book");
            restarted.apply(&Command { kind: Some(command.clone()) });
            prop_assert_eq!(Vec::from_iter(stage.apply(command).track_results()), expected);
            let book = &stage.book;
            prop_assert_eq!((book.check(), book.digest()), (Ok(()), restarted.digest()));
            prop_assert_eq!(tracks(book), Vec::from_iter(model.values().cloned()));
            let changed = book.rights_changed_since(stamp).expect("the changes are recent");
            for TrackChange { id, .. } in &changes {
                prop_assert_eq!(book.track(id), model.get(id).map(Track::borrowed));
                let rights = |map: &BTreeMap<String, Track>| map.get(id).map(|one| (one.owner.clone(), one.ineligible.clone()));
                prop_assert!(rights(&before) == rights(&model) || changed.contains(&track_key(id)));
            }
            for track in model.values().filter(|track| !track.owner.is_empty()) {
                let pages = book.register_pages_of(std::slice::from_ref(&track.owner), &track.id, 1_000).expect("they are few");
                prop_assert!(pages.iter().any(|page| page.tracks().any(|found| found.id == track.id)));
            }
            for isrc in ISRCS {
                let found: BTreeSet<&str> = book.tracks_with_isrc(isrc).map(|track| track.id).collect();
                prop_assert_eq!(found, model.values().filter(|track| track.isrc == isrc).map(|track| &*track.id).collect());
            }
        }
        stage.restore_backup();
        prop_assert_eq!(tracks(&stage.book), Vec::from_iter(model.into_values()));
    }
}

#[test]
fn a_full_shard_refuses_only_new_tracks_and_a_bad_text_only_its_own_change() {
    let put =
        |(id, title): (&str, &str)| TrackChange { id: id.into(), title: Some(title.into()), ..Default::default() };
    let changes = [("a", "1"), ("a\tb", ""), ("b", "x\ny"), ("b", "2"), ("c", "3"), ("b", "4")].map(put).into();
    let reply = Stage::new(0).apply(Kind::Register(RegisterChange { changes, tracks_max: 2, ..Default::default() }));
    use TrackResult::{Created, Full, Invalid, Updated};
    assert_eq!(Vec::from_iter(reply.track_results()), [Created, Invalid, Invalid, Created, Full, Updated]);
}

#[test]
fn restrictions_need_the_current_revision_survive_a_restore_and_end_with_their_track_or_owner() {
    let mut stage = Stage::new(0);
    let restriction = |stage: &mut Stage, tracks: &[&str], behind: u64| {
        let restriction = |track: &&str| Restriction {
            track: (*track).into(),
            cause: RestrictionCause::Ineligible.into(),
            ..Restriction::default()
        };
        let state = stage.campaign();
        let restrictions = tracks.iter().map(restriction).collect();
        let asked = CampaignRestrictions {
            campaign: state.key,
            incarnation: state.incarnation,
            revision: state.revision - behind,
            restrictions,
        };
        stage.apply(Kind::SetRestrictions(SetRestrictions {
            campaigns: vec![asked],
            now_ms: 1,
            ..SetRestrictions::default()
        }));
        assert_eq!(stage.book.check(), Ok(()));
    };
    let barred = |stage: &Stage| {
        Vec::from_iter(stage.campaign().restrictions.iter().map(|restriction| restriction.track.clone()))
    };
    restriction(&mut stage, &TRACKS[..1], 1);
    assert_eq!(barred(&stage), [""; 0]);
    for _ in 0..2 {
        restriction(&mut stage, &[TRACKS[1], "foreign", TRACKS[0]], 0);
    }
    assert_eq!((barred(&stage), stage.campaign().revision), (TRACKS[..2].iter().map(|id| (*id).into()).collect(), 2));
    assert!(stage.campaign().promotable_tracks().eq(&TRACKS[2..]));
    assert!(stage.history().changes[0].fields[0].after.starts_with(&format!("{} (not eligible), ", TRACKS[0])));
    stage.restore_backup();
    stage.update(&[], |spec| drop(spec.tracks.remove(0)));
    assert_eq!(barred(&stage), [TRACKS[1]]);
    let spec = Some(Spec { owner: "other".into(), ..(*stage.campaign().spec).clone() });
    stage.apply(Kind::Update(Update { spec, keeps_terms: true, ..Default::default() }));
    assert_eq!((barred(&stage).len(), stage.book.check()), (0, Ok(())));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn a_past_month_keeps_its_names_and_owners_across_a_restart_and_a_restore(months in vec(vec(change(), 0..30), 2..6)) {
        let mut stage = Stage::new(0);
        let mut model = BTreeMap::new();
        let mut ends = Vec::new();
        for (month, changes) in (stage::FIRST_DAY..).step_by(30).zip(months) {
            // The month has its tracks as they were at its end, or when they were removed.
            let mut last = model.clone();
            for change in &changes {
                apply_to(&mut model, change);
                last.extend(model.get_key_value(&change.id).map(|(id, track)| (id.clone(), track.clone())));
            }
            ends.push((month + 30, last));
            let author = Some(String::new());
            stage.apply(Kind::Register(RegisterChange { changes, tracks_max: u64::MAX, author, month, now_ms: stage.now_ms }));
        }
        let restarted = Book::restore(stage.book.snapshot()).expect("the records make a book");
        stage.restore_backup();
        for book in [&restarted, &stage.book] {
            prop_assert_eq!(book.check(), Ok(()));
            for (month, track) in ends.iter().flat_map(|(month, tracks)| tracks.values().map(move |track| (*month, track))) {
                let found = book.track_before(&track.id, month).map(|found| Track { ineligible: track.ineligible.clone(), ..found });
                prop_assert_eq!(found.as_ref(), Some(track));
            }
        }
    }
}

#[test]
fn a_register_without_room_for_former_tracks_drops_the_oldest_and_says_so() {
    let mut stage = Stage::new(0);
    let tracks_max = 8;
    let months = [0, 30, 60, 90].map(|days| stage::FIRST_DAY + days);
    for month in months {
        let changes = vec![TrackChange { id: "a".into(), title: Some(month.to_string()), ..Default::default() }];
        stage.apply(Kind::Register(RegisterChange {
            changes,
            tracks_max,
            author: Some(String::new()),
            month,
            now_ms: 0,
        }));
    }
    let title = |month: u32| stage.book.track_before("a", month).expect("is there").title;
    assert_eq!([title(months[1]), title(months[3])], [months[1].to_string(), months[2].to_string()]);
    assert_eq!([1, 3].map(|at| stage.book.lacks_tracks_before(months[at], tracks_max)), [true, false]);
}
