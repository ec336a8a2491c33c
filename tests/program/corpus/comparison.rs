//! Decides which differences from the releases are faults.

use std::collections::BTreeMap;

/// The answer to each case, by the case's name.
pub(super) type Answers = BTreeMap<String, String>;
/// Whether the present answer, which comes first, is as good as the expected one.
pub(super) type Fits = fn(&str, &str) -> bool;

/// The answer that is expected in place of the one that a release gave.
pub(super) struct Correction {
    pub(super) version: String,
    pub(super) case: String,
    pub(super) answer: String,
}

pub(super) fn faults(
    answers: &Answers,
    releases: &BTreeMap<String, Answers>,
    corrections: &[Correction],
    fits: Fits,
) -> Vec<String> {
    let mut faults = Vec::new();
    let mut unused = Vec::from_iter(corrections);
    for (version, recorded) in releases {
        for case in recorded.keys().filter(|case| !answers.contains_key(*case)) {
            faults.push(format!("{version} {case}: the case is gone"));
        }
        for (case, answer) in answers {
            let Some(mut expected) = recorded.get(case) else {
                faults.push(format!("{version} {case}: no answer is recorded"));
                continue;
            };
            if fits(answer, expected) {
                continue;
            }
            if let Some(at) = unused.iter().position(|entry| entry.version == *version && entry.case == *case) {
                expected = &unused.remove(at).answer;
            }
            if !fits(answer, expected) {
                faults.push(format!("{version} {case} => {answer}\n    expected: {expected}"));
            }
        }
    }
    for Correction { version, case, .. } in unused {
        faults.push(format!("{version} {case}: the correction is stale"));
    }
    faults
}

#[test]
fn a_difference_needs_a_correction_and_a_correction_needs_a_difference() {
    let releases = BTreeMap::from([("1".to_owned(), Answers::from([("a".into(), "old".into())]))]);
    for (case, answer, correction, expected) in [
        ("a", "old", None, ""),
        ("a", "new", None, "1 a => new\n    expected: old"),
        ("a", "new", Some("1"), ""),
        ("a", "newer", Some("1"), "1 a => newer\n    expected: new"),
        ("a", "old", Some("1"), "1 a: the correction is stale"),
        ("a", "new", Some("2"), "1 a => new\n    expected: old\n2 a: the correction is stale"),
        ("b", "old", None, "1 a: the case is gone\n1 b: no answer is recorded"),
    ] {
        let answers = Answers::from([(case.into(), answer.into())]);
        let correction =
            correction.map(|version| Correction { version: version.into(), case: "a".into(), answer: "new".into() });
        assert_eq!(faults(&answers, &releases, correction.as_slice(), str::eq).join("\n"), expected);
    }
}
