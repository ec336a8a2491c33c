//! One request of a visitor, and the layout around its page.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use andante_api::v1::{Campaign, GetServerInfoResponse, Role};
use andante_client::{CallError, Client, ClientConfig, Deadlines};
use askama::Template;
use axum::{
    extract::FromRequestParts,
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
    response::{Html, IntoResponse, Response},
};
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::{Console, fields::Fields, login, problem::Problem};

/// The default deadline of a call to the API.
const CALL_MAX: Duration = Duration::from_secs(10);
/// The deadline for reading one campaign. It is long enough for its shard to elect a new leader.
const LOOKUP_MAX: Duration = Duration::from_secs(4);
/// The client needs an address, although every address leads to this node.
pub(super) const OWN_URL: &str = "http://localhost:1";

/// What a handler returns.
pub(super) type Answer = Result<Response, Problem>;

/// The parts of the console, as the navigation lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Campaigns,
    Owners,
    Trial,
    Cluster,
    Operations,
}

/// Each section with its title, its path and the role that it needs.
const SECTIONS: [(Section, &str, &str, Role); 5] = [
    (Section::Campaigns, "Campaigns", "/campaigns", Role::Reader),
    (Section::Owners, "Owners", "/owners", Role::Reader),
    (Section::Trial, "Try a request", "/try", Role::Score),
    (Section::Cluster, "Cluster", "/cluster", Role::Operator),
    (Section::Operations, "Operations", "/operations", Role::Operator),
];

/// Tells the guard who the visitor is once the token has been checked, so that an error page has the navigation too.
#[derive(Clone, Default)]
pub(super) struct Identified(pub(super) Arc<OnceLock<GetServerInfoResponse>>);

/// A request whose token is valid, or that needs none.
pub(super) struct Visit {
    /// A client that calls this node with the visitor's token.
    pub(super) client: Client,
    pub(super) info: GetServerInfoResponse,
    pub(super) query: Fields,
    path: String,
    /// Whether the same request can be repeated by following a link.
    is_repeatable: bool,
    _place: OwnedSemaphorePermit,
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, console: &Arc<Console>) -> Result<Self, Problem> {
        let _place = Arc::clone(&console.places).acquire_owned().await.expect("the semaphore is never closed");
        let token = login::token(&console.protection, &request.headers);
        let (client, info) = connect(console, token).await?;
        if let Some(Identified(visitor)) = request.extensions.get::<Identified>() {
            visitor.get_or_init(|| info.clone());
        }
        let (query, path) = (Fields::of_query(&request.uri), request.uri.path().to_owned());
        Ok(Self { client, info, query, path, is_repeatable: request.method.is_safe(), _place })
    }
}

/// Connects to this node's API, which checks the token.
pub(super) async fn connect(
    console: &Console,
    token: Option<&str>,
) -> Result<(Client, GetServerInfoResponse), Problem> {
    let (token, deadlines) = (token.map(str::to_owned), Deadlines::each(CALL_MAX));
    let config = ClientConfig { token, deadlines, fail_fast: true, ..ClientConfig::new([OWN_URL]) };
    let client = Client::connect(console.env.clone(), config)
        .map_err(|_| Problem::new(StatusCode::UNAUTHORIZED, "the access token is invalid"))?;
    let info = client.server_info().await?;
    Ok((client, info))
}

impl Visit {
    /// Whether the visitor may use a role. This only decides what is offered, because the API checks every call.
    pub(super) fn may(&self, role: Role) -> bool {
        self.info.roles.contains(&role.into())
    }

    /// Reads a campaign, and gives up early if its shard does not answer.
    pub(super) async fn campaign(&self, name: &str) -> Result<Campaign, CallError> {
        self.client.with_deadlines(Deadlines::each(LOOKUP_MAX)).get_campaign(name).await
    }

    /// The first page that the visitor may see.
    pub(super) fn home(&self) -> &'static str {
        SECTIONS.iter().find(|(.., role)| self.may(*role)).unwrap_or(&SECTIONS[0]).2
    }

    /// Shows a page in the layout, or its data as JSON if the query has `format=json`.
    pub(super) fn show(&self, section: Section, title: &str, page: &impl Template, data: &impl Serialize) -> Response {
        self.respond(section, title, page, data, false)
    }

    /// Like [`Visit::show`], for a page that refreshes itself every few seconds.
    pub(super) fn show_live(
        &self,
        section: Section,
        title: &str,
        page: &impl Template,
        data: &impl Serialize,
    ) -> Response {
        self.respond(section, title, page, data, self.is_repeatable)
    }

    fn respond(
        &self,
        current: Section,
        title: &str,
        page: &impl Template,
        data: &impl Serialize,
        is_live: bool,
    ) -> Response {
        if self.query.wants_json() {
            return json(data);
        }
        Layout {
            json_link: self.is_repeatable.then(|| self.query.with("format", "json").link(&self.path)),
            is_live,
            ..Layout::new(title, page, Some(&self.info), Some(current))
        }
        .into_response()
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
    json_link: Option<String>,
    info: Option<&'a GetServerInfoResponse>,
    is_live: bool,
}

impl<'a> Layout<'a> {
    /// The navigation lists the sections that the visitor may use. It is empty for a visitor who is not known.
    pub(super) fn new(
        title: &'a str,
        page: &impl Template,
        info: Option<&'a GetServerInfoResponse>,
        current: Option<Section>,
    ) -> Self {
        let is_offered = |role: Role| info.is_some_and(|info| info.roles.contains(&role.into()));
        let offered = SECTIONS.into_iter().filter(|(.., role)| is_offered(*role));
        let tabs = offered.map(|(section, title, path, _)| Tab { title, path, is_current: Some(section) == current });
        Self { title, content: render(page), tabs: tabs.collect(), json_link: None, info, is_live: false }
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
