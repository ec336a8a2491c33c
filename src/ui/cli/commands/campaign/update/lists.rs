//! Changes of a campaign's lists: entries are added, removed, or all of them.

use std::collections::BTreeMap;

use andante_api::v1::CampaignSpec;
use andante_client::Client;
use andante_ui_shared::{failure::Failure, titles, typed};
use clap::ValueEnum;

use crate::commands::spec_args::{Settings, SpecArgs};

/// Changes of lists; the entries that are not named stay.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ListArgs {
    /// Add these tracks to the campaign.
    #[arg(long = "add-track", value_name = "ID,...", conflicts_with = "tracks")]
    add_tracks: Vec<String>,
    /// Remove these tracks from the campaign.
    #[arg(long = "remove-track", value_name = "ID,...", conflicts_with = "tracks")]
    remove_tracks: Vec<String>,
    /// Add these markets to the campaign.
    #[arg(long = "add-market", value_name = "MARKET,...", conflicts_with = "markets")]
    add_markets: Vec<String>,
    /// Remove these markets from the campaign.
    #[arg(long = "remove-market", value_name = "MARKET,...", conflicts_with = "markets")]
    remove_markets: Vec<String>,
    /// Add these surfaces to the campaign.
    #[arg(long = "add-surface", value_name = "SURFACE,...", conflicts_with = "surfaces")]
    add_surfaces: Vec<String>,
    /// Remove these surfaces from the campaign.
    #[arg(long = "remove-surface", value_name = "SURFACE,...", conflicts_with = "surfaces")]
    remove_surfaces: Vec<String>,
    /// Add these tags, or change their values.
    #[arg(long = "add-tag", value_name = "KEY=VALUE,...", conflicts_with = "labels")]
    add_labels: Vec<String>,
    /// Remove the tags with these keys.
    #[arg(long = "remove-tag", value_name = "KEY,...", conflicts_with = "labels")]
    remove_labels: Vec<String>,
    /// Empty one or more of the lists `markets`, `surfaces` and `tags`. A campaign with no list of markets or
    /// surfaces promotes in all of them.
    #[arg(long, value_name = "LIST,...", value_delimiter = ',', value_parser = list)]
    clear: Vec<List>,
}

/// A list that may be empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum List {
    Markets,
    Surfaces,
    Tags,
}

fn list(text: &str) -> Result<List, String> {
    List::from_str(text.trim(), true).map_err(|_| "expected one of the words markets, surfaces or tags".to_owned())
}

/// What is to be added to lists, and removed from them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Edits {
    tracks: Edit,
    markets: Edit,
    surfaces: Edit,
    add_labels: BTreeMap<String, String>,
    remove_labels: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Edit {
    add: Vec<String>,
    remove: Vec<String>,
}

impl ListArgs {
    /// Checks that no list is emptied and changed at once.
    pub(super) fn check(&self, spec: &SpecArgs) -> Result<(), Failure> {
        let given = |lists: [&Vec<String>; 3]| lists.into_iter().any(|list| !list.is_empty());
        for (list, is_changed, name) in [
            (List::Markets, given([&spec.markets, &self.add_markets, &self.remove_markets]), "markets"),
            (List::Surfaces, given([&spec.surfaces, &self.add_surfaces, &self.remove_surfaces]), "surfaces"),
            (List::Tags, given([&spec.labels, &self.add_labels, &self.remove_labels]), "tags"),
        ] {
            if is_changed && self.clear.contains(&list) {
                return Err(Failure::usage(format!(
                    "--clear {name} can't be used with another option that changes the {name}"
                )));
            }
        }
        Ok(())
    }

    /// Empties what is to be empty.
    pub(super) fn clear(&self, Settings { spec, fields, .. }: &mut Settings) {
        for list in &self.clear {
            let field = match list {
                List::Markets => {
                    spec.markets.clear();
                    "markets"
                }
                List::Surfaces => {
                    spec.surfaces.clear();
                    "surfaces"
                }
                List::Tags => {
                    spec.labels.clear();
                    "labels"
                }
            };
            give(fields, field);
        }
    }

    /// What is to be added and removed.
    pub(super) fn edits(&self) -> Result<Edits, Failure> {
        let list = |option: &str, typed: &[String]| Ok::<_, Failure>(typed::list(option, typed)?.unwrap_or_default());
        let upper = |list: Vec<String>| -> Vec<String> { list.iter().map(|entry| entry.to_uppercase()).collect() };
        let lower = |list: Vec<String>| -> Vec<String> { list.iter().map(|entry| entry.to_lowercase()).collect() };
        Ok(Edits {
            tracks: Edit {
                add: list("--add-track", &self.add_tracks)?,
                remove: list("--remove-track", &self.remove_tracks)?,
            },
            markets: Edit {
                add: upper(list("--add-market", &self.add_markets)?),
                remove: upper(list("--remove-market", &self.remove_markets)?),
            },
            surfaces: Edit {
                add: lower(list("--add-surface", &self.add_surfaces)?),
                remove: lower(list("--remove-surface", &self.remove_surfaces)?),
            },
            add_labels: typed::labels("--add-tag", &self.add_labels)?.unwrap_or_default(),
            remove_labels: list("--remove-tag", &self.remove_labels)?,
        })
    }
}

impl Edits {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The same edits, which remove those of the `current` tracks that an ISRC stands for.
    pub(super) async fn with_ids_for_isrcs(&self, client: &Client, current: &[String]) -> Self {
        let mut remove = Vec::new();
        for name in &self.tracks.remove {
            let mut ids = if current.contains(name) { Vec::new() } else { titles::ids_of_isrc(client, name).await };
            ids.retain(|id| current.contains(id));
            remove.extend(if ids.is_empty() { vec![name.clone()] } else { ids });
        }
        Self { tracks: Edit { add: self.tracks.add.clone(), remove }, ..self.clone() }
    }

    /// Changes lists, and names them in `fields`. They begin as `spec` has them if it gives them, else as they are now.
    /// Returns a note for each entry that should be removed but is not there.
    ///
    /// # Errors
    /// What would be left means something else than what was asked for.
    pub(super) fn apply(
        &self,
        current: &CampaignSpec,
        spec: &mut CampaignSpec,
        fields: &mut Vec<String>,
    ) -> Result<Vec<String>, String> {
        let mut notes = Vec::new();
        for (edit, field, name, now, list) in [
            (&self.tracks, "track_ids", "track", &current.track_ids, &mut spec.track_ids),
            (&self.markets, "markets", "market", &current.markets, &mut spec.markets),
            (&self.surfaces, "surfaces", "surface", &current.surfaces, &mut spec.surfaces),
        ] {
            if *edit != Edit::default() {
                if !fields.iter().any(|given| given == field) {
                    list.clone_from(now);
                }
                edit.apply(name, list, &mut notes)?;
                give(fields, field);
            }
        }
        if !(self.add_labels.is_empty() && self.remove_labels.is_empty()) {
            if !fields.iter().any(|given| given == "labels") {
                spec.labels.clone_from(&current.labels);
            }
            for label in &self.remove_labels {
                // `key=value` only goes if it has that value.
                let (key, value) = label.split_once('=').unwrap_or((label.as_str(), ""));
                let key = key.trim();
                let value = value.trim();
                if spec.labels.get(key).is_some_and(|now| value.is_empty() || value == now) {
                    spec.labels.remove(key);
                } else {
                    notes.push(format!("the campaign has no label {label:?} to remove"));
                }
            }
            spec.labels.extend(self.add_labels.clone());
            give(fields, "labels");
        }
        Ok(notes)
    }
}

impl Edit {
    /// An empty list of markets or surfaces means all of them: no change may lead there, or from there, by the way.
    fn apply(&self, name: &str, list: &mut Vec<String>, notes: &mut Vec<String>) -> Result<(), String> {
        let can_be_all = name != "track";
        if can_be_all && list.is_empty() {
            return Err(format!(
                "the campaign promotes in every {name}, so it has no list to change. Use --{name} to set one"
            ));
        }
        let missing = self.remove.iter().filter(|entry| !list.contains(entry));
        notes.extend(missing.map(|entry| format!("the campaign has no {name} {entry:?} to remove")));
        list.retain(|entry| !self.remove.contains(entry));
        for entry in &self.add {
            if !list.contains(entry) {
                list.push(entry.clone());
            }
        }
        if can_be_all && list.is_empty() {
            return Err(format!(
                "removing the last {name} would make the campaign promote in every {name}. Use --clear {name}s if you \
                 want that"
            ));
        }
        Ok(())
    }
}

/// Names a field as given, in its place, once.
fn give(fields: &mut Vec<String>, field: &str) {
    if let Err(at) = fields.binary_search_by(|given| given.as_str().cmp(field)) {
        fields.insert(at, field.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        spec: SpecArgs,
        #[command(flatten)]
        lists: ListArgs,
    }

    /// What an update of a campaign sends; or why it is refused.
    fn change(args: &[&str], markets: &[&str]) -> Result<(serde_json::Value, Vec<String>, Vec<String>), String> {
        let text = |list: &[&str]| -> Vec<String> { list.iter().map(|entry| (*entry).to_owned()).collect() };
        let current = CampaignSpec {
            track_ids: text(&["a", "b"]),
            markets: text(markets),
            labels: BTreeMap::from([("genre".to_owned(), "folk".to_owned())]),
            ..Default::default()
        };
        let cli = Cli::try_parse_from([&["cli"][..], args].concat()).map_err(|error| error.to_string())?;
        cli.lists.check(&cli.spec).map_err(|error| error.to_string())?;
        let mut settings = cli.spec.read().map_err(|error| error.to_string())?;
        cli.lists.clear(&mut settings);
        let edits = cli.lists.edits().map_err(|error| error.to_string())?;
        let notes = edits.apply(&current, &mut settings.spec, &mut settings.fields)?;
        Ok((serde_json::to_value(settings.spec).expect("writes"), settings.fields, notes))
    }

    #[test]
    fn entries_are_added_removed_and_replaced_as_said() {
        let table: &[(&[&str], &str, serde_json::Value)] = &[
            (&["--add-track", "c, a"], "track_ids", json!(["a", "b", "c"])),
            (&["--remove-track", "a"], "track_ids", json!(["b"])),
            (&["--remove-track", "a", "--add-track", "d"], "track_ids", json!(["b", "d"])),
            (&["--track", "c"], "track_ids", json!(["c"])),
            (&["--add-market", "no"], "markets", json!(["SE", "NO"])),
            (&["--remove-market", "SE", "--add-market", "NO"], "markets", json!(["NO"])),
            (&["--clear", "markets"], "markets", json!([])),
            (&["--market", "all"], "markets", json!([])),
            (&["--clear", "Tags"], "labels", json!({})),
            (&["--add-tag", "lang=sv"], "labels", json!({"genre": "folk", "lang": "sv"})),
            (&["--add-tag", "genre=jazz"], "labels", json!({"genre": "jazz"})),
            (&["--remove-tag", "genre"], "labels", json!({})),
            (&["--remove-tag", "genre=folk"], "labels", json!({})),
        ];
        for (args, field, expected) in table {
            let (spec, fields, notes) = change(args, &["SE"]).unwrap_or_else(|error| panic!("{args:?}: {error}"));
            assert_eq!((&spec[field], fields), (expected, vec![(*field).to_owned()]), "{args:?}");
            assert_eq!(notes, [""; 0], "{args:?}");
        }
        let args = ["--remove-track", "b,x", "--remove-tag", "genre=jazz"];
        let (spec, _, notes) = change(&args, &[]).expect("is fine");
        assert_eq!((&spec["track_ids"], &spec["labels"]), (&json!(["a"]), &json!({"genre": "folk"})));
        assert_eq!(
            notes,
            ["the campaign has no track \"x\" to remove", "the campaign has no label \"genre=jazz\" to remove"]
        );
    }

    #[test]
    fn no_change_leads_to_every_market_unless_somebody_says_so() {
        let table: &[([&str; 2], &[&str], &str)] = &[
            (["--remove-market", "SE"], &["SE"], "Use --clear markets if you want that"),
            (["--add-market", "SE"], &[], "Use --market to set one"),
            (["--remove-market", "SE"], &[], "Use --market to set one"),
        ];
        for (args, markets, expected) in table {
            let error = change(args, markets).expect_err("is refused");
            assert!(error.contains(expected), "{args:?}: {error}");
        }
        for args in [
            ["--clear", "markets", "--market", "SE"],
            ["--clear", "tags", "--add-tag", "a=1"],
            ["--track", "a", "--add-track", "b"],
        ] {
            let error = change(&args, &["SE"]).expect_err("contradicts itself");
            assert!(error.contains("can't be used with") || error.contains("cannot be used with"), "{args:?}: {error}");
        }
        assert!(change(&["--clear", "tracks"], &[]).expect_err("needs one").contains("markets, surfaces or tags"));
    }
}
