//! Seeded histories of several months, in which a book must agree with an independent accountant.
//!
//! `books` is the accountant, `product` drives the real book as a node does, and `history` draws the operations.
//! `ANDANTE_HISTORIES=10000` runs more histories than the default.

#![allow(clippy::print_stdout)] // `--nocapture` shows what the histories have reached.

mod books;
mod history;
mod product;

use std::collections::BTreeMap;

use self::history::Scenario;

/// The kind of a disagreement, and its details.
type Fault = (&'static str, String);

/// Returns a fault of this kind unless the condition holds.
fn require(holds: bool, kind: &'static str, details: impl FnOnce() -> String) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err((kind, details())) }
}

#[test]
fn statements_and_feeds_equal_the_accountants_books() {
    let count = std::env::var("ANDANTE_HISTORIES").map_or(300, |count| count.parse().expect("a number of histories"));
    let mut seen = BTreeMap::new();
    for seed in 0..count {
        let faults = Scenario::new(seed, 5).run(&mut seen);
        assert!(faults.is_empty(), "seed {seed}: {faults:#?}");
    }
    println!("{count} histories: {seen:#?}");
    for situation in history::SITUATIONS {
        assert!(seen.contains_key(situation), "no history has reached: {situation}");
    }
}

/// The commands of level 4 keep their meaning, so they show that the accountant can find faults.
#[test]
fn the_accountant_finds_the_faults_of_level_4() {
    let mut found = BTreeMap::<_, u32>::new();
    for (kind, _) in (0..300).flat_map(|seed| Scenario::new(seed, 4).run(&mut BTreeMap::new())) {
        *found.entry(kind).or_default() += 1;
    }
    println!("{found:#?}");
    for kind in [
        "a day exceeds its cap",
        "a day is reopened",
        "a deletion frees a late play",
        "a cut takes the money of late plays",
        "a placement takes what a budget cut has left",
        "a placement takes what a cap cut has left",
        "a late play is unfunded although there is money",
        "a statement differs",
        "a feed differs",
        "a loss is not flagged",
    ] {
        assert!(found.contains_key(kind), "{kind} is not among {found:#?}");
    }
}
