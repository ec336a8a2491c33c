//! Reads campaigns page by page, and shows them as a table or as the list of those that need attention.

use andante_api::v1::{Campaign, CampaignOrder, ListCampaignsRequest, ListTotals};
use andante_client::{CallError, Client};
use andante_ui_shared::campaign::list::PAGE_SIZE;
use askama::Template;
use serde::Serialize;

use super::{figures::Figure, row::Row};
use crate::{
    fields::{Fields, link},
    layout::is_label,
    missing::silent_shards,
    problem::Problem,
    text::{count, money},
    visit::Visit,
};

/// The campaigns that need attention which a first page shows.
const ATTENTION_SHOWN: u32 = 5;

/// A column by which a list can be sorted.
pub(super) struct Column {
    /// Its value of the field `order`. With a minus sign before it, the highest values come first.
    pub(super) key: &'static str,
    pub(super) order: CampaignOrder,
    title: &'static str,
    /// The titles of the rising and the falling order.
    pub(super) orders: [&'static str; 2],
    is_number: bool,
}

const fn column(
    key: &'static str,
    order: CampaignOrder,
    title: &'static str,
    orders: [&'static str; 2],
    is_number: bool,
) -> Column {
    Column { key, order, title, orders, is_number }
}

pub(super) static COLUMNS: [Column; 7] = [
    column("name", CampaignOrder::Name, "Campaign", ["By name", "By name, from the end"], false),
    column("start", CampaignOrder::Start, "First day", ["Earliest start", "Latest start"], false),
    column("end", CampaignOrder::End, "Last day", ["Earliest end", "Latest end"], false),
    column("behind", CampaignOrder::Behind, "Share of plan", ["Behind first", "Behind last"], false),
    column("streams", CampaignOrder::Streams, "Streams", ["Fewest streams", "Most streams"], true),
    column("spent", CampaignOrder::Spent, "Spent", ["Least spent", "Most spent"], true),
    column("budget", CampaignOrder::Budget, "Budget", ["Smallest budget", "Largest budget"], true),
];

/// A page of campaigns, with the JSON keys of `andante campaign list`.
#[derive(Default, Serialize)]
pub(super) struct Listed {
    campaigns: Vec<Campaign>,
    pub(super) more: bool,
    /// The value of the field `page` that gives the next page.
    pub(super) next_page: String,
    total: Option<u64>,
    totals: Option<ListTotals>,
    missing_shards: Vec<u32>,
    /// The order that the cluster has used, and whether it falls. During an upgrade, it may differ from the request's.
    #[serde(skip)]
    pub(super) sorted: (CampaignOrder, bool),
}

impl Listed {
    /// Reads one page. Shards that do not answer are left out.
    pub(super) async fn read(visit: &Visit, request: ListCampaignsRequest) -> Result<Self, Problem> {
        let request = ListCampaignsRequest { allow_missing_shards: true, ..request };
        let response = visit.client.list_campaigns(request).await?;
        Ok(Self {
            sorted: (response.order().max(CampaignOrder::Name), response.descending),
            more: !response.next_page_token.is_empty(),
            campaigns: response.campaigns,
            next_page: response.next_page_token,
            total: response.total,
            totals: response.totals,
            missing_shards: response.missing_shards,
        })
    }

    /// Reads the campaigns that need attention, with those that are furthest behind first. `owner` may be empty.
    pub(super) async fn read_attention(visit: &Visit, owner: &str) -> Result<Self, Problem> {
        let owner = owner.to_owned();
        let page_size = ATTENTION_SHOWN;
        let order = CampaignOrder::Behind.into();
        let request = ListCampaignsRequest { owner, page_size, order, needs_attention: true, ..Default::default() };
        Self::read(visit, request).await
    }

    /// The number of campaigns on all pages, if all shards have answered.
    pub(super) fn total(&self) -> Option<u64> {
        self.total.filter(|_| self.missing_shards.is_empty())
    }

    /// The sums over all pages, if all shards have answered. `title` names the campaigns.
    pub(super) fn figures(&self, title: &'static str, currency: &str) -> Vec<Figure> {
        let Some((total, sums)) = self.total().zip(self.totals) else { return Vec::new() };
        let attention = match sums.needing_attention {
            0 => String::new(),
            1 => "1 needs attention".to_owned(),
            many => format!("{} need attention", count(many)),
        };
        vec![
            (title, count(total), attention),
            ("Streams", count(sums.streams), String::new()),
            ("Saves", count(sums.saves), String::new()),
            ("Spent", money(sums.settled_micros, currency), format!("of {}", money(sums.budget_micros, currency))),
        ]
    }

    /// A sentence about the shards that did not answer, if there are any.
    pub(super) fn missing(&self, visit: &Visit) -> Option<String> {
        let shards = &self.missing_shards;
        if is_label(&visit.info) {
            let plain = "A part of the service did not answer, so some campaigns may be missing from the list.";
            return (!shards.is_empty()).then(|| plain.to_owned());
        }
        let pronoun = if shards.len() == 1 { "its" } else { "their" };
        (!shards.is_empty())
            .then(|| format!("{}, so {pronoun} campaigns are missing from the list.", silent_shards(shards)))
    }

    fn rows(&self, visit: &Visit) -> Vec<Row> {
        self.campaigns.iter().map(|campaign| Row::new(campaign, &visit.info.currency)).collect()
    }

    /// `owner` is the one to which the list is limited. It may be empty.
    pub(super) fn table(&self, visit: &Visit, owner: &str) -> Table {
        let header = |column: &Column| Header {
            title: column.title,
            class: if column.is_number { "number" } else { "" },
            link: String::new(),
            sort: "",
        };
        Table {
            headers: COLUMNS.iter().map(header).collect(),
            rows: self.rows(visit),
            has_owner: owner.is_empty() && visit.info.owners.len() != 1,
            is_label: is_label(&visit.info),
            is_selectable: false,
        }
    }

    /// The list of [`Listed::read_attention`]. It is `None` if it is empty only because shards are missing.
    pub(super) fn attention(&self, visit: &Visit, owner: &str) -> Option<Attention> {
        let all = self.total().map_or("Show all".to_owned(), |total| format!("Show all {}", count(total)));
        (!self.campaigns.is_empty() || self.missing_shards.is_empty()).then(|| Attention {
            rows: self.rows(visit),
            has_owner: owner.is_empty(),
            all: self.more.then(|| (link("/campaigns", &[("state", "attention"), ("owner", owner)]), all)),
        })
    }
}

#[derive(Template)]
#[template(path = "campaigns/table.html")]
pub(super) struct Table {
    headers: Vec<Header>,
    pub(super) rows: Vec<Row>,
    has_owner: bool,
    is_label: bool,
    /// Whether the rows have check boxes. The table must then stand in a form.
    pub(super) is_selectable: bool,
}

struct Header {
    title: &'static str,
    class: &'static str,
    /// The link that sorts by this column, or nothing.
    link: String,
    /// `ascending` or `descending` if the list is sorted by this column.
    sort: &'static str,
}

impl Table {
    /// Turns the headers into links that sort the list. A second use of a link reverses the order.
    pub(super) fn sortable(mut self, query: &Fields, (order, is_falling): (CampaignOrder, bool)) -> Self {
        for (header, column) in self.headers.iter_mut().zip(&COLUMNS) {
            let is_current = column.order == order;
            let falls_next = if is_current { !is_falling } else { column.is_number };
            let key = format!("{}{}", if falls_next { "-" } else { "" }, column.key);
            header.link = query.with("page", "").with("order", &key).link("/campaigns");
            if is_current {
                header.sort = if is_falling { "descending" } else { "ascending" };
            }
        }
        self
    }
}

#[derive(Template)]
#[template(path = "campaigns/attention.html")]
pub(super) struct Attention {
    rows: Vec<Row>,
    has_owner: bool,
    /// The link to the others, and its title.
    all: Option<(String, String)>,
}

/// All campaigns that pass the filters of a request, by name. A shard that does not answer fails the reading.
pub(super) struct Whole(Option<ListCampaignsRequest>);

impl Whole {
    pub(super) fn new(filters: ListCampaignsRequest) -> Self {
        Self(Some(ListCampaignsRequest { page_size: PAGE_SIZE, ..filters }))
    }

    pub(super) async fn next(&mut self, client: &Client) -> Result<Option<Vec<Campaign>>, CallError> {
        let Some(request) = self.0.take() else { return Ok(None) };
        let page = client.list_campaigns(request.clone()).await?;
        if !page.next_page_token.is_empty() {
            self.0 = Some(ListCampaignsRequest { page_token: page.next_page_token, ..request });
        }
        Ok(Some(page.campaigns))
    }
}
