//! The keys of JSON values as text. `{"a": [{"b": 1, "c": 2}]}` has the keys `$:a $.a[]:b,c`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// One word for each object, with its path below `root` and its keys. Values at the `unsteady` paths are left out.
pub(super) fn words(root: &str, values: &[Value], unsteady: &[&str]) -> Vec<String> {
    let mut objects: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    let mut pending = Vec::from_iter(values.iter().map(|value| (root.to_owned(), value)));
    while let Some((path, value)) = pending.pop() {
        match value {
            _ if unsteady.contains(&path.as_str()) => {}
            Value::Array(items) => pending.extend(items.iter().map(|item| (format!("{path}[]"), item))),
            Value::Object(members) => {
                for (key, member) in members {
                    objects.entry(path.clone()).or_default().insert(key);
                    pending.push((format!("{path}.{key}"), member));
                }
            }
            _ => {}
        }
    }
    objects.into_iter().map(|(path, keys)| format!("{path}:{}", Vec::from_iter(keys).join(","))).collect()
}

/// Whether an answer has all keys of the expected one, and its other words, such as the exit code.
pub(super) fn has_all(answer: &str, expected: &str) -> bool {
    facts(answer).is_superset(&facts(expected))
}

fn facts(answer: &str) -> BTreeSet<(&str, &str)> {
    let mut facts = BTreeSet::new();
    for word in answer.split(' ') {
        let (path, keys) = word.split_once(':').unwrap_or((word, ""));
        facts.extend(keys.split(',').map(|key| (path, key)));
    }
    facts
}

#[test]
fn keys_may_be_added_but_not_removed_or_moved() {
    for (code, value, is_fine) in [
        (0, json!({"a": [{"b": 1, "c": null}]}), true),
        (0, json!({"a": [{"b": 1, "c": 2, "d": 3}], "e": {"f": 4}}), true),
        (4, json!({"a": [{"b": 1, "c": 2}]}), false),
        (0, json!({"a": [{"b": 1}], "c": 2}), false),
        (0, json!({"a": {"b": 1, "c": 2}}), false),
    ] {
        let answer = format!("exit {code} {}", words("$", &[value], &[]).join(" "));
        assert_eq!(has_all(&answer, "exit 0 $:a $.a[]:b,c"), is_fine, "{answer}");
    }
}
