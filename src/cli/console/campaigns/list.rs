//! The list of campaigns.

use andante_api::v1::{Campaign, CampaignOrder, ListCampaignsRequest, ListCampaignsResponse, Role};
use askama::Template;
use axum::http::StatusCode;
use clap::ValueEnum as _;
use serde::Serialize;

use super::row::Row;
use crate::{
    console::{
        fields::Fields,
        missing::silent_shards,
        problem::Problem,
        text,
        visit::{Answer, Section, Visit},
    },
    shared::{
        campaign::list::{Filter, State},
        failure::Failure,
        typed,
    },
};

const PAGE_SIZE: u32 = 50;
/// The list refreshes itself only in a cluster with at most this many campaigns, because each refresh reads them all.
const LIVE_CAMPAIGNS_MAX: u64 = 500;
/// The fields of the query that narrow the list. The command has an option of the same name for each.
const FILTERS: [&str; 5] = ["search", "state", "owner", "label", "track"];
/// The choices of the filter by state, each with its title.
const STATES: [(&str, &str); 9] = [
    ("", "All"),
    ("running", "Running"),
    ("scheduled", "Scheduled"),
    ("paused", "Paused"),
    ("exhausted", "Exhausted"),
    ("finished", "Finished"),
    ("ended", "Ended"),
    ("deleting", "Being deleted"),
    ("active", "Not paused or ended"),
];

/// A page of campaigns, with the JSON keys of `andante campaign list`.
#[derive(Default, Serialize)]
pub(super) struct Listed {
    campaigns: Vec<Campaign>,
    pub(super) more: bool,
    /// The value of the field `page` that gives the next page.
    next_page: String,
    pub(super) total: Option<u64>,
    missing_shards: Vec<u32>,
    /// A cluster that is being upgraded sorts by name, whatever the request asks for.
    #[serde(skip)]
    is_by_name: bool,
}

impl Listed {
    /// Reads one page. Shards that do not answer are left out.
    pub(super) async fn read(visit: &Visit, request: ListCampaignsRequest) -> Result<Self, Problem> {
        let request = ListCampaignsRequest { allow_missing_shards: true, ..request };
        let response = visit.client.list_campaigns(request).await?;
        let is_by_name = response.order() == CampaignOrder::Name;
        let ListCampaignsResponse { campaigns, next_page_token: next_page, total, missing_shards, .. } = response;
        Ok(Self { campaigns, more: !next_page.is_empty(), next_page, total, missing_shards, is_by_name })
    }

    pub(super) fn rows(&self, currency: &str) -> Vec<Row> {
        self.campaigns.iter().map(|campaign| Row::new(campaign, currency)).collect()
    }

    /// A sentence about the shards that did not answer, if there are any.
    pub(super) fn missing(&self) -> Option<String> {
        let shards = &self.missing_shards;
        let pronoun = if shards.len() == 1 { "its" } else { "their" };
        (!shards.is_empty())
            .then(|| format!("{}, so {pronoun} campaigns are missing from the list.", silent_shards(shards)))
    }
}

#[derive(Template)]
#[template(path = "campaigns/list.html")]
struct Page<'a> {
    query: &'a Fields,
    may_edit: bool,
    is_filtered: bool,
    /// Whether one of the filters that are hidden at first is set.
    has_more_filters: bool,
    is_by_name: bool,
    /// Whether the cluster has sorted by name although the visitor asked for another order.
    is_order_ignored: bool,
    /// Why the filters were refused.
    error: Option<String>,
    missing: Vec<String>,
    rows: Vec<Row>,
    total: Option<u64>,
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
        Err(problem) if problem.status == StatusCode::BAD_REQUEST || problem.needs_upgrade() => {
            (Listed::default(), Some(problem))
        }
        Err(problem) => return Err(problem),
    };
    let given = || FILTERS.into_iter().filter(|name| !query.get(name).is_empty());
    let (is_first, is_by_name) = (query.get("page").is_empty(), query.get("order") == "name");
    let options = given().map(|name| format!("--{name}={}", query.get(name)));
    let order = (!is_by_name).then(|| "--sort=behind".to_owned());
    let page = Page {
        query,
        may_edit: visit.may(Role::Campaign),
        is_filtered: given().next().is_some(),
        has_more_filters: given().any(|name| !matches!(name, "search" | "state")),
        is_by_name,
        is_order_ignored: listed.is_by_name && !is_by_name,
        error: error.as_ref().map(Problem::text),
        missing: Vec::from_iter(listed.missing()),
        rows: listed.rows(&visit.info.currency),
        total: listed.total.filter(|_| listed.missing_shards.is_empty()),
        first_link: (!is_first).then(|| query.with("page", "").link("/campaigns")),
        next_link: listed.more.then(|| query.with("page", &listed.next_page).link("/campaigns")),
        command: text::command(["campaign", "list"].map(String::from).into_iter().chain(options).chain(order)),
    };
    // The total tells the size of the cluster only if the visitor sees all of its campaigns.
    let sees_all = !page.is_filtered && visit.info.owners.is_empty();
    let is_live = is_first && sees_all && listed.total.is_some_and(|total| total <= LIVE_CAMPAIGNS_MAX);
    let show = if is_live { Visit::show_live } else { Visit::show };
    let mut response = show(&visit, Section::Campaigns, "Campaigns", &page, &listed);
    if let Some(problem) = error {
        *response.status_mut() = problem.status;
    }
    Ok(response)
}

fn request(query: &Fields) -> Result<ListCampaignsRequest, Failure> {
    let given = |name| Some(query.get(name)).filter(|typed| !typed.is_empty());
    let text = |name| typed::filter(query.get(name)).ok();
    let refuse = |name: &str, why: String| Failure::usage(format!("the {name} is invalid: {why}"));
    let state = given("state").map(|typed| State::from_str(typed, true));
    let filter = Filter {
        search: text("search"),
        owner: text("owner"),
        track: text("track"),
        label: given("label").map(typed::label_filter).transpose().map_err(|why| refuse("label", why))?,
        state: state.transpose().map_err(|_| refuse("state", "choose one from the list".into()))?,
        phase: None,
        with_opt_ins: false,
    };
    let order = match query.get("order") {
        "" | "behind" => CampaignOrder::Behind,
        "name" => CampaignOrder::Name,
        _ => return Err(refuse("order", "it must be behind or name".into())),
    };
    let page_token = query.get("page").to_owned();
    Ok(ListCampaignsRequest { page_size: PAGE_SIZE, page_token, order: order.into(), ..filter.request() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offered_state_is_one_that_the_command_knows() {
        let offered = STATES[1..].iter().map(|(value, _)| request(&Fields::parse(format!("state={value}").as_bytes())));
        assert_eq!(offered.flatten().count(), State::value_variants().len());
    }

    #[test]
    fn a_bad_filter_is_refused_with_its_name() {
        for (query, name) in [("state=asleep", "state"), ("order=size", "order"), ("label=a,b", "label")] {
            let refused = request(&Fields::parse(query.as_bytes())).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("the {name} is invalid")), "{refused}");
        }
    }
}
