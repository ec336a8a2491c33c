//! What every value means, for `andante node --check` and the table in `src/docs/reference/configuration.md`.

use std::{fmt::Write as _, sync::LazyLock};

use serde_json::Value;

use super::{Config, Loaded, load::keys_of};
use crate::settings::{ClusterSettings, Settings};

/// Key and meaning of each value: the docs of the fields of [`Config`] and [`Settings`].
///
/// "Cluster setting": the node that forms the cluster writes its value to the directory; all nodes obey that one.
static MEANINGS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let of_settings = Settings::MEANINGS.iter().map(|(field, meaning)| {
        let of_cluster = ClusterSettings::TABLE.iter().find(|setting| setting.name == *field);
        let meaning = of_cluster
            .map_or((*meaning).to_owned(), |setting| format!("{}. This is a cluster setting", setting.meaning));
        (format!("settings.{field}"), meaning)
    });
    let own = Config::MEANINGS.iter().filter(|(key, _)| *key != "settings");
    own.map(|(key, meaning)| ((*key).to_owned(), (*meaning).to_owned())).chain(of_settings).collect()
});

/// The table of all keys and defaults, for the manual.
pub fn markdown() -> String {
    let mut defaults = keys_of(&Config::default());
    MEANINGS.iter().fold("| key | default | meaning |\n|---|---|---|\n".to_owned(), |mut text, (key, meaning)| {
        let default = match defaults.remove(key) {
            None | Some(Value::Null) => "unset".to_owned(),
            Some(Value::String(value)) => format!("`{value}`"),
            Some(value) => format!("`{value}`"),
        };
        // The manual explains the cluster settings in a table of their own.
        let is_of_cluster =
            ClusterSettings::TABLE.iter().any(|setting| key.strip_prefix("settings.") == Some(setting.name));
        let meaning =
            if is_of_cluster { "The initial value of this [cluster setting](#cluster-settings)" } else { meaning };
        writeln!(text, "| `{key}` | {default} | {meaning}. |").expect("writing to a string failed");
        text
    })
}

/// One value, explained.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct Explained {
    /// Key as in the file.
    pub key: &'static str,
    /// Value; null if unset.
    pub value: Value,
    /// Where it came from.
    pub origin: String,
    /// What it means.
    pub meaning: &'static str,
}

impl Loaded {
    /// Every value, where it came from and what it means.
    pub fn explain(&self) -> Vec<Explained> {
        let otlp_endpoint = self.config.otlp_endpoint.as_deref().map(super::without_secrets);
        let mut values = keys_of(&Config { otlp_endpoint, ..self.config.clone() });
        MEANINGS
            .iter()
            .map(|(key, meaning)| Explained {
                key,
                value: values.remove(key).unwrap_or(Value::Null),
                origin: self.origins.get(key).cloned().unwrap_or_else(|| "default".to_owned()),
                meaning,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use super::*;
    use crate::config::{Flag, load};

    #[test]
    fn every_value_has_a_meaning_and_no_meaning_is_left_over() {
        let keys: BTreeSet<String> = keys_of(&Config::default()).into_keys().collect();
        let meanings: BTreeSet<String> = MEANINGS.iter().map(|(key, _)| key.clone()).collect();
        assert_eq!(keys, meanings);
    }

    #[test]
    fn the_explanation_says_where_a_value_came_from() {
        let flags = [Flag { key: "shards".to_owned(), value: "2".to_owned(), flag: "--shards".to_owned() }];
        let explained = load(None, HashMap::new(), &flags).unwrap().explain();
        let shards = explained.iter().find(|e| e.key == "shards").unwrap();
        assert_eq!((shards.value.clone(), shards.origin.as_str()), (Value::from(2), "flag --shards"));
        let grpc = explained.iter().find(|e| e.key == "grpc").unwrap();
        assert_eq!((grpc.value.clone(), grpc.origin.as_str()), (Value::from("127.0.0.1:7400"), "default"));
    }
}
