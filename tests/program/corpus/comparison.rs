//! Decides which differences from the previous release are faults.

use std::collections::BTreeMap;

/// The answer to each case, by the case's name.
pub(super) type Answers = BTreeMap<String, String>;
/// Whether the present answer, which comes first, is as good as the expected one.
pub(super) type Fits = fn(&str, &str) -> bool;

/// The answer that is expected in place of the one that the release gave.
pub(super) struct Correction {
    pub(super) case: String,
    pub(super) answer: String,
}

pub(super) fn faults(answers: &Answers, recorded: &Answers, corrections: &[Correction], fits: Fits) -> Vec<String> {
    let mut faults = Vec::new();
    let mut unused = Vec::from_iter(corrections);
    for case in recorded.keys().filter(|case| !answers.contains_key(*case)) {
        faults.push(format!("{case}: the case is gone"));
    }
    for (case, answer) in answers {
        let Some(mut expected) = recorded.get(case) else {
            faults.push(format!("{case}: no answer is recorded"));
            continue;
        };
        if fits(answer, expected) {
            continue;
        }
        if let Some(at) = unused.iter().position(|entry| entry.case == *case) {
            expected = &unused.remove(at).answer;
        }
        if !fits(answer, expected) {
            faults.push(format!("{case} => {answer}\n    expected: {expected}"));
        }
    }
    for Correction { case, .. } in unused {
        faults.push(format!("{case}: the correction is stale"));
    }
    faults
}

#[test]
fn a_difference_needs_a_correction_and_a_correction_needs_a_difference() {
    let recorded = Answers::from([("a".into(), "old".into())]);
    for (case, answer, corrected, expected) in [
        ("a", "old", None, ""),
        ("a", "new", None, "a => new\n    expected: old"),
        ("a", "new", Some("a"), ""),
        ("a", "newer", Some("a"), "a => newer\n    expected: new"),
        ("a", "old", Some("a"), "a: the correction is stale"),
        ("a", "new", Some("b"), "a => new\n    expected: old\nb: the correction is stale"),
        ("b", "old", None, "a: the case is gone\nb: no answer is recorded"),
    ] {
        let answers = Answers::from([(case.into(), answer.into())]);
        let correction = corrected.map(|case| Correction { case: case.into(), answer: "new".into() });
        assert_eq!(faults(&answers, &recorded, correction.as_slice(), str::eq).join("\n"), expected);
    }
}
