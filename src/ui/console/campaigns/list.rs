//! The list of campaigns.

use andante_api::v1::{CampaignOrder, ListCampaignsRequest, Role};
use andante_ui_shared::{
    campaign::list::{Filter, State},
    failure::Failure,
    typed,
};
use askama::Template;
use axum::http::StatusCode;
use clap::ValueEnum as _;

use super::{
    figures::Figure,
    listed::{COLUMNS, Listed, Table},
};
use crate::{
    fields::Fields,
    problem::Problem,
    text,
    visit::{Answer, Section, Visit},
};

const PAGE_SIZE: u32 = 50;
/// The list refreshes itself only in a cluster with at most this many campaigns, because each refresh reads them all.
const LIVE_CAMPAIGNS_MAX: u64 = 500;
/// The fields of the query that narrow the list. The command has an option of the same name for each.
const FILTERS: [&str; 5] = ["search", "state", "owner", "label", "track"];
const DEFAULT_ORDER: &str = "behind";
const ATTENTION: &str = "attention";
/// The choices of the filter by state, each with its title.
const STATES: [(&str, &str); 10] = [
    ("", "All"),
    (ATTENTION, "Needs attention"),
    ("running", "Running"),
    ("scheduled", "Scheduled"),
    ("paused", "Paused"),
    ("exhausted", "Fully delivered"),
    ("finished", "Finished"),
    ("ended", "Ended"),
    ("deleting", "Being deleted"),
    ("active", "Not paused or ended"),
];

#[derive(Template)]
#[template(path = "campaigns/list.html")]
struct Page<'a> {
    query: &'a Fields,
    may_edit: bool,
    has_owners: bool,
    is_filtered: bool,
    /// Whether one of the filters that are hidden at first is set.
    has_more_filters: bool,
    /// The value, the title and whether it is chosen.
    orders: Vec<(String, &'static str, bool)>,
    /// Whether the cluster has sorted by name although the visitor asked for another order.
    is_order_ignored: bool,
    /// Why the filters were refused.
    error: Option<String>,
    missing: Vec<String>,
    figures: Vec<Figure>,
    table: Table,
    /// The address of the file with commas, and of the one with semicolons.
    exports: [String; 2],
    /// The addresses that pause, resume and delete campaigns.
    switches: [String; 3],
    first_link: Option<String>,
    next_link: Option<String>,
    command: String,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let query = &visit.query;
    let listed = match request(query) {
        Ok(request) => Listed::read(&visit, request).await,
        Err(failure) => Err(failure.into()),
    };
    let (listed, error) = match listed {
        Ok(listed) => (listed, None),
        Err(problem) if query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (Listed::default(), Some(problem)),
        Err(problem) => return Err(problem),
    };
    let given = || FILTERS.into_iter().filter(|name| !query.get(name).is_empty());
    let filters = Fields(given().map(|name| (name.to_owned(), query.get(name).to_owned())).collect());
    let is_first = query.get("page").is_empty();
    let may_edit = visit.may(Role::Campaign);
    let asked = order(query).ok();
    let orders = COLUMNS.iter().flat_map(|column| {
        [false, true].map(|falls| {
            let value = format!("{}{}", if falls { "-" } else { "" }, column.key);
            (value, column.orders[usize::from(falls)], asked == Some((column.order, falls)))
        })
    });
    let mut table = listed.table(&visit, "").sortable(query, listed.sorted);
    table.is_selectable = may_edit;
    let page = Page {
        query,
        may_edit,
        has_owners: visit.info.owners.len() != 1,
        is_filtered: given().next().is_some(),
        has_more_filters: given().any(|name| !matches!(name, "search" | "state")),
        orders: orders.collect(),
        is_order_ignored: asked != Some(listed.sorted),
        error: error.as_ref().map(Problem::text),
        missing: Vec::from_iter(listed.missing(&visit)),
        figures: listed.figures("Campaigns", &visit.info.currency),
        table,
        exports: ["", "semicolon"].map(|dialect| filters.with("dialect", dialect).link("/campaigns/export")),
        switches: ["/campaigns/pause", "/campaigns/resume", "/campaigns/delete"].map(|path| filters.link(path)),
        first_link: (!is_first).then(|| query.with("page", "").link("/campaigns")),
        next_link: listed.more.then(|| query.with("page", &listed.next_page).link("/campaigns")),
        command: command(&filters, asked),
    };
    // The total tells the size of the cluster only if the visitor sees all of its campaigns.
    let sees_all = !page.is_filtered && visit.info.owners.is_empty();
    let is_live = is_first && sees_all && listed.total().is_some_and(|total| total <= LIVE_CAMPAIGNS_MAX);
    let show = if is_live { Visit::show_live } else { Visit::show };
    let mut response = show(&visit, Section::Campaigns, "Campaigns", &page, &listed);
    if let Some(problem) = error {
        *response.status_mut() = problem.status;
    }
    Ok(response)
}

/// The command that lists the same campaigns.
fn command(filters: &Fields, order: Option<(CampaignOrder, bool)>) -> String {
    let options = filters.0.iter().map(|(name, value)| match (name.as_str(), value.as_str()) {
        ("state", ATTENTION) => "--needs-attention".to_owned(),
        _ => format!("--{name}={value}"),
    });
    let (order, falls) = order.unwrap_or_default();
    let sort = COLUMNS.iter().find(|column| column.order == order).map(|column| format!("--sort={}", column.key));
    let options = options.chain(sort).chain(falls.then(|| "--descending".to_owned()));
    text::command(["campaign", "list"].map(String::from).into_iter().chain(options))
}

fn refusal(name: &str, why: &str) -> Failure {
    Failure::usage(format!("the {name} is invalid: {why}"))
}

/// The order that a query asks for, and whether the highest values come first.
fn order(query: &Fields) -> Result<(CampaignOrder, bool), Failure> {
    let typed = Some(query.get("order")).filter(|typed| !typed.is_empty()).unwrap_or(DEFAULT_ORDER);
    let key = typed.strip_prefix('-').unwrap_or(typed);
    let column = COLUMNS.iter().find(|column| column.key == key);
    column.map(|column| (column.order, key != typed)).ok_or_else(|| refusal("order", "choose one from the list"))
}

/// A request with only the filters of a query.
pub(super) fn filters(query: &Fields) -> Result<ListCampaignsRequest, Failure> {
    let given = |name| Some(query.get(name)).filter(|typed| !typed.is_empty());
    let text = |name| typed::filter(query.get(name)).ok();
    let state = given("state").filter(|typed| *typed != ATTENTION).map(|typed| State::from_str(typed, true));
    let filter = Filter {
        search: text("search"),
        owner: text("owner"),
        track: text("track"),
        label: given("label").map(typed::label_filter).transpose().map_err(|why| refusal("tag", &why))?,
        state: state.transpose().map_err(|_| refusal("state", "choose one from the list"))?,
        ..Filter::default()
    };
    Ok(ListCampaignsRequest { needs_attention: query.get("state") == ATTENTION, ..filter.request() })
}

fn request(query: &Fields) -> Result<ListCampaignsRequest, Failure> {
    let (order, descending) = order(query)?;
    let page_token = query.get("page").to_owned();
    let page_size = PAGE_SIZE;
    let order = order.into();
    Ok(ListCampaignsRequest { page_size, page_token, order, descending, with_totals: true, ..filters(query)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offered_state_is_one_that_the_command_knows() {
        let offered = STATES[2..].iter().map(|(value, _)| request(&Fields::parse(format!("state={value}").as_bytes())));
        assert_eq!(offered.flatten().count(), State::value_variants().len());
    }

    #[test]
    fn a_minus_sign_reverses_an_order() {
        let asked = request(&Fields::parse(b"order=-streams&state=attention")).unwrap();
        assert_eq!((asked.order(), asked.descending, asked.needs_attention), (CampaignOrder::Streams, true, true));
    }

    #[test]
    fn a_bad_filter_is_refused_with_its_name() {
        for (query, name) in [("state=asleep", "state"), ("order=size", "order"), ("label=a,b", "tag")] {
            let refused = request(&Fields::parse(query.as_bytes())).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("the {name} is invalid")), "{refused}");
        }
    }
}
