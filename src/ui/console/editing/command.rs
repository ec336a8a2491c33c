//! The command that creates or updates a campaign like a form.

use andante_api::{
    settings::{Kind, Setting},
    v1::CampaignSpec,
};
use andante_formats::value;
use andante_ui_shared::{campaign::sheet::setting_text, time};

use crate::text;

/// The arguments of `andante`, and the JSON for its standard input if options cannot express a list.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) arguments: Vec<String>,
    pub(super) input: Option<String>,
}

impl Command {
    /// The command `campaign create` or `campaign update` with these settings.
    pub(super) fn new(verb: &str, spec: &CampaignSpec, settings: &[&'static Setting]) -> Self {
        let mut arguments = vec!["campaign".to_owned(), verb.to_owned(), spec.name.clone()];
        let mut in_file = serde_json::Map::new();
        for setting in settings.iter().filter(|setting| setting.field != "name") {
            match option_value(setting, spec) {
                Some(value) => arguments.extend(option(setting.option, &value)),
                None => drop(in_file.insert(setting.field.into(), serde_json::json!(spec)[setting.field].take())),
            }
        }
        let input = (!in_file.is_empty()).then(|| serde_json::Value::from(in_file).to_string());
        arguments.extend(input.iter().flat_map(|_| ["--file".to_owned(), "-".to_owned()]));
        Self { arguments, input }
    }

    /// The text for a shell.
    pub(super) fn line(&self) -> String {
        let input = self.input.as_ref().map(|json| format!(" <<'END'\n{json}\nEND"));
        text::command(&self.arguments) + &input.unwrap_or_default()
    }
}

/// An option with its value. A value that begins with a hyphen would otherwise be taken for the next option.
pub(crate) fn option(name: &str, value: &str) -> Vec<String> {
    if value.starts_with('-') { vec![format!("--{name}={value}")] } else { vec![format!("--{name}"), value.to_owned()] }
}

/// Returns `None` if a list has an entry that the command would split, so that options cannot express it.
fn option_value(setting: &Setting, spec: &CampaignSpec) -> Option<String> {
    if let Some(entries) = setting.entries(spec).filter(|entries| !entries.is_empty()) {
        let joined = entries.join(",");
        let has_plain_keys =
            !matches!(setting.kind, Kind::Labels(labels) if labels.of(spec).keys().any(|key| key.contains('=')));
        return (has_plain_keys && value::list(&joined) == entries).then_some(joined);
    }
    Some(match setting.kind {
        Kind::Start(field) | Kind::End(field) => time::show(*field.of(spec)),
        Kind::Duration(field) if setting.is_set(spec) => time::length(*field.of(spec)),
        Kind::Billable(_) => setting_text(spec, setting).to_lowercase(),
        _ => setting_text(spec, setting),
    })
}
