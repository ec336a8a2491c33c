//! What surrounds every page, and the JSON that can replace it.

use andante_api::v1::{GetServerInfoResponse, Role};
use andante_base::access::PERSON_PREFIX;
use askama::Template;
use axum::{
    http::header::CONTENT_TYPE,
    response::{Html, IntoResponse, Response},
};
use serde::Serialize;

/// The parts of the console, as the navigation lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Overview,
    Campaigns,
    Catalogue,
    Statements,
    Account,
    Terms,
    Owners,
    Trial,
    Cluster,
    Operations,
}

/// Each section with its title, its path and the role that it needs.
pub(super) const SECTIONS: [(Section, &str, &str, Role); 10] = [
    (Section::Overview, "Overview", "/overview", Role::Reader),
    (Section::Campaigns, "Campaigns", "/campaigns", Role::Reader),
    (Section::Catalogue, "Catalogue", "/catalogue", Role::Reader),
    (Section::Statements, "Statements", "/owner/statements", Role::Reader),
    (Section::Account, "Account", "/owner/account", Role::Reader),
    (Section::Terms, "Terms", "/owner/terms", Role::Reader),
    (Section::Owners, "Owners", "/owners", Role::Reader),
    (Section::Trial, "Try a request", "/try", Role::Score),
    (Section::Cluster, "Cluster", "/cluster", Role::Operator),
    (Section::Operations, "Operations", "/operations", Role::Operator),
];

/// Whether the visitor's token is bound to owners. Pages spare such a visitor the words of the service's engineers.
pub(super) fn is_label(info: &GetServerInfoResponse) -> bool {
    !info.owners.is_empty()
}

impl Section {
    /// A visitor with a single owner gets that owner's pages in place of the list of owners.
    fn suits(self, info: &GetServerInfoResponse) -> bool {
        match self {
            Self::Statements | Self::Account | Self::Terms => info.owners.len() == 1,
            Self::Owners => info.owners.len() != 1,
            _ => true,
        }
    }
}

struct Tab {
    title: &'static str,
    path: &'static str,
    is_current: bool,
}

/// What surrounds every page.
#[derive(Template)]
#[template(path = "layout.html")]
pub(super) struct Layout<'a> {
    title: &'a str,
    content: String,
    tabs: Vec<Tab>,
    pub(super) json_link: Option<String>,
    info: Option<&'a GetServerInfoResponse>,
    pub(super) is_live: bool,
    refresh_ms: u64,
    is_label: bool,
}

impl<'a> Layout<'a> {
    /// The navigation lists the sections that the visitor may use. It is empty for a visitor who is not known.
    pub(super) fn new(
        title: &'a str,
        page: &impl Template,
        info: Option<&'a GetServerInfoResponse>,
        current: Option<Section>,
    ) -> Self {
        let offered = SECTIONS.into_iter().filter(|(section, .., role)| {
            info.is_some_and(|info| info.roles.contains(&i32::from(*role)) && section.suits(info))
        });
        let tabs = offered.map(|(section, title, path, _)| Tab { title, path, is_current: Some(section) == current });
        let tabs = tabs.collect();
        let is_label = info.is_some_and(is_label);
        // The pages with results read whole reports, so they refresh less often.
        let refresh_ms = if matches!(current, Some(Section::Overview | Section::Owners)) { 60_000 } else { 5_000 };
        Self { title, content: render(page), tabs, json_link: None, info, is_live: false, refresh_ms, is_label }
    }

    /// The name of a visitor who has signed on at a proxy. Only the proxy can end that session.
    fn person(&self) -> Option<&str> {
        self.info?.token_name.strip_prefix(PERSON_PREFIX)
    }
}

impl IntoResponse for Layout<'_> {
    fn into_response(self) -> Response {
        Html(render(&self)).into_response()
    }
}

fn render(template: &impl Template) -> String {
    template.render().expect("a template failed to write to a string")
}

pub(super) fn json(data: &impl Serialize) -> Response {
    let text = serde_json::to_string_pretty(data).expect("a page's data cannot be written as JSON");
    ([(CONTENT_TYPE, "application/json")], text + "\n").into_response()
}
