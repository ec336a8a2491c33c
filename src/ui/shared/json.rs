//! Records of JSON files as messages of the contract, and the names of its enums. What is printed as JSON are the
//! messages of `andante.v1` themselves.

use std::{iter::once, sync::LazyLock};

use clap::ValueEnum as _;
use serde::{Serialize, de::DeserializeOwned};

use super::{time, wording::FileNames};
use andante_api::{
    settings::SETTINGS,
    v1::{self, CampaignSpec, CampaignState},
};
use andante_files::json::{Document, Node, Rules, Schema};
use andante_formats::name::is_same;

/// Every message of the contract.
static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let rules = Rules {
        required: &["Candidate.track_id", "Candidate.relevance"],
        moments: Vec::from_iter(SETTINGS.iter().filter(|one| one.kind.is_moment()).map(|one| one.field)).leak(),
        moment: time::parse_at,
    };
    Schema::new(v1::FILE_DESCRIPTOR_SET, rules).expect("the contract was encoded by its generator")
});

/// Mistakes of a file that an error names.
const MISTAKES_MAX: usize = 10;

/// What `andante` prints around a campaign's settings, from the outside.
const AROUND: [&str; 3] = ["campaigns", "campaign", "spec"];

/// A campaign of a file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Given {
    /// The settings that the record gives.
    pub spec: CampaignSpec,
    /// Names of the fields that the file gives, as in the `.proto` file, sorted; null counts as not given.
    pub fields: Vec<String>,
    /// The line where it begins, from 1.
    pub line: u64,
    /// The state that the file tells, if it is the output of `get --json` or `list --json`.
    pub state: Option<CampaignState>,
    /// It is the last one that `list --limit` has left of more.
    pub is_cut: bool,
    /// The version of the campaign that the file was exported from.
    pub base: Option<v1::BaseVersion>,
    /// The money that the file shows as billed.
    pub settled_micros: u64,
    /// The deliveries that the file shows as billed.
    pub billed: u64,
    /// Why the campaign must not be sent, although the rest of the file can be.
    pub refusal: Option<String>,
    /// Whether its row has a title but names no track.
    pub lacks_track: bool,
}

impl Given {
    /// What the file shows as spent, with the budget and the price. All three are plays in a campaign with a goal.
    pub fn spent(&self) -> [u64; 3] {
        match self.spec.goal_plays {
            0 => [self.settled_micros, self.spec.budget_micros, self.spec.price_micros],
            goal_plays => [self.billed, goal_plays, 1],
        }
    }
}

/// The name of an enum's value, as it stands in JSON.
pub fn name(value: impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        other => format!("{other:?}"),
    }
}

/// The name of a status, followed by its explanation if there is one.
pub fn status_line(status: impl Serialize, detail: &str) -> String {
    if detail.is_empty() { name(status) } else { format!("{}: {detail}", name(status)) }
}

/// Reads a record of a command's file as this message, with the names of the fields that it gives.
pub fn record<T: DeserializeOwned>(message: &str, node: Node<'_>) -> Result<(T, Vec<String>), String> {
    SCHEMA.read(&full_name(message), node, time::command_ms()).map_err(String::from)
}

/// What a JSON file calls the settings of a campaign: the names of the API.
pub(crate) fn setting_names() -> FileNames {
    SCHEMA.fields(&full_name("CampaignSpec")).map(|field| (field.to_owned(), field.to_owned())).collect()
}

fn full_name(message: &str) -> String {
    format!(".andante.v1.{message}")
}

/// Everything that was read, or what is wrong: see [`each`].
pub fn all<T>(read: impl IntoIterator<Item = Result<T, String>>) -> Result<Vec<T>, String> {
    let mut all = Vec::new();
    each(read, |record| all.push(record)).map(|()| all)
}

/// Hands on what is read. An error has the first mistakes in a line each, so that one correction is enough.
pub fn each<T>(read: impl IntoIterator<Item = Result<T, String>>, mut take: impl FnMut(T)) -> Result<(), String> {
    let mut mistakes = Vec::new();
    for record in read {
        match record {
            Ok(record) => take(record),
            Err(why) => mistakes.push(super::look::shortened(&why).into_owned()),
        }
        if mistakes.len() == MISTAKES_MAX {
            mistakes.push(format!("checking stopped after {MISTAKES_MAX} errors"));
            break;
        }
    }
    if mistakes.is_empty() { Ok(()) } else { Err(mistakes.join("\n  ")) }
}

/// Campaigns in any layout: an object, an array, one per line or over many lines; settings alone, or with what
/// `get --json`, `list --json` and the requests of the contract have around them. An error names line and field.
/// `moment` reads a start or an end from the campaign's time zone, if it has one, the field and the text.
pub fn campaigns<'a>(
    document: &'a Document<'a>,
    moment: impl Fn(Option<&str>, &str, &str) -> Result<u64, String> + 'a,
) -> Result<impl Iterator<Item = Result<Given, String>> + 'a, String> {
    Ok(document.values()?.into_iter().flat_map(|node| find(node, &AROUND)).map(move |found| {
        let Found { node, around } = found?;
        let line = node.line();
        let own = node.members()?.into_iter().find(|(key, _)| is_same(key, "time_zone"));
        let own = own.and_then(|(_, zone)| zone.text().ok()).filter(|zone| !zone.is_empty());
        let moment = |field: &str, text: &str| moment(own.as_deref().map(str::trim), field, text);
        let (spec, fields) = SCHEMA.read_with(&full_name("CampaignSpec"), node, &moment)?;
        Ok(Given { spec, fields, line, ..around })
    }))
}

/// A [`Given`] whose settings are not read yet.
struct Found<'a> {
    node: Node<'a>,
    /// What stands around the settings.
    around: Given,
}

/// The campaigns in a value. They are found one at a time, because a [`Found`] is far larger than `{}`.
type Finds<'a> = Box<dyn Iterator<Item = Result<Found<'a>, String>> + 'a>;

fn find<'a>(node: Node<'a>, around: &'static [&str]) -> Finds<'a> {
    try_find(node, around).unwrap_or_else(|why| Box::new(once(Err(why))))
}

fn try_find<'a>(node: Node<'a>, around: &'static [&str]) -> Result<Finds<'a>, String> {
    let members = node.members()?;
    let member = |name: &str| members.iter().find(|(key, _)| key == name).map(|(_, member)| *member);
    let wrapped = around.iter().enumerate().find_map(|(depth, name)| Some((depth, member(name)?)));
    let Some((depth, inner)) = wrapped else {
        return Ok(Box::new(once(Ok(Found { node, around: Given::default() }))));
    };
    let name = around[depth];
    let deeper = &around[depth + 1..];
    // It would be lost: somebody has edited the output of a command in the wrong place.
    if let Some((key, lost)) = members.iter().find(|(key, _)| SCHEMA.has_field(&full_name("CampaignSpec"), key)) {
        return Err(format!("line {}, {key}: this setting is next to `{name}`. Move it into `spec`", lost.line()));
    }
    match name {
        "campaigns" => {
            let campaigns = inner.items()?;
            let has_more = member("more").is_some_and(Node::is_true);
            let count = campaigns.len();
            Ok(Box::new(campaigns.into_iter().zip(1..).flat_map(move |(campaign, number)| {
                let is_cut = has_more && number == count;
                let marked = move |Found { node, around }| Found { node, around: Given { is_cut, ..around } };
                find(campaign, deeper).map(move |found| found.map(marked))
            })))
        }
        "spec" => {
            let ledger = member("ledger").and_then(|ledger| ledger.members().ok()).unwrap_or_default();
            let count = |name: &str| ledger.iter().find(|(key, _)| key == name).and_then(|(_, count)| count.whole());
            let version =
                member("etag").and_then(|etag| etag.text().ok()).zip(member("created_ms").and_then(Node::whole));
            let around = Given {
                state: member("state").map(read_state).transpose()?,
                base: version.map(|(etag, created_ms)| v1::BaseVersion { etag, created_ms, overrides: Vec::new() }),
                settled_micros: count("settled_micros").unwrap_or(0),
                billed: count("billed").unwrap_or(0),
                ..Given::default()
            };
            Ok(Box::new(once(Ok(Found { node: inner, around }))))
        }
        _ => try_find(inner, deeper),
    }
}

fn read_state(node: Node<'_>) -> Result<CampaignState, String> {
    let name = node.text()?;
    let short = name.strip_prefix("CAMPAIGN_STATE_").unwrap_or(&name);
    CampaignState::from_str(short, true).map_err(|_| format!("line {}, state: {name:?} is unknown", node.line()))
}

#[cfg(test)]
mod tests;
