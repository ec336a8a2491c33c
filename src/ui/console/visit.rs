//! One request of a visitor.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use andante_api::v1::{Campaign, GetServerInfoResponse, Role};
use andante_base::{
    access,
    rpc::Pool,
    work::{Permit, Tenant, Workload},
};
use andante_client::{CallError, Client, ClientConfig, Deadlines};
use andante_cluster::env::CallerEnv;
use andante_formats::value;
use askama::Template;
use axum::{
    BoxError,
    body::{Body, to_bytes},
    extract::{FromRequest, FromRequestParts, Request},
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Response},
};
use futures::{StreamExt as _, stream};
use serde::Serialize;

pub(super) use super::layout::Section;
use super::{
    Console, OWN_URL,
    credential::Credential,
    fields::Fields,
    layout::{Layout, SECTIONS, json},
    problem::Problem,
};

/// The default deadline of a call to the API.
const CALL_MAX: Duration = Duration::from_secs(10);
/// The deadline for reading one campaign. It is long enough for its shard to elect a new leader.
const LOOKUP_MAX: Duration = Duration::from_secs(4);
/// The longest wait for a permit.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(60);

/// The largest form without a file. An edit sends a campaign twice, as it was and as it was typed, and both copies
/// must fit even with the most tracks.
const FORM_BYTES_MAX: usize = 2 << 20;
/// The most fields of a form. Each lookup of a field searches all of them.
const FORM_FIELDS_MAX: usize = 1_000;

/// What a handler returns.
pub(super) type Answer = Result<Response, Problem>;

/// Tells the guard who the visitor is once the token has been checked, so that an error page has the navigation too.
#[derive(Clone, Default)]
pub(super) struct Identified(pub(super) Arc<OnceLock<GetServerInfoResponse>>);

/// A request whose token is valid, or that needs none.
pub(super) struct Visit {
    /// A client that calls this node with the visitor's token.
    pub(super) client: Client,
    pub(super) info: GetServerInfoResponse,
    /// The owners whose campaigns the visitor may change, or none for all. A person in several groups may read more.
    pub(super) changeable: Vec<String>,
    pub(super) query: Fields,
    path: String,
    /// Whether the same request can be repeated by following a link.
    is_repeatable: bool,
    workload: Arc<Workload>,
    tenant: Tenant,
    _permit: Arc<Permit>,
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, console: &Arc<Console>) -> Result<Self, Problem> {
        let credential = Credential::of(&console.protection, request)?;
        let changeable = match &credential {
            Credential::Person(person) => Some(person.owners(Some(access::Role::Campaign))),
            Credential::Token(_) => None,
        };
        let (client, info) = connect(console, credential).await?;
        let changeable = changeable.unwrap_or_else(|| info.owners.clone());
        if let Some(Identified(visitor)) = request.extensions.get::<Identified>() {
            visitor.get_or_init(|| info.clone());
        }
        let tenant = Tenant::of_token(&info.token_name, &info.owners, info.roles.contains(&Role::Operator.into()));
        let workload = Arc::clone(&console.workload);
        let permit = Arc::new(admit(&workload, Pool::Pages, tenant).await?);
        request.extensions.insert(Arc::clone(&permit));
        let query = Fields::of_query(&request.uri);
        let path = request.uri.path().to_owned();
        Ok(Self {
            client,
            info,
            changeable,
            query,
            path,
            is_repeatable: request.method.is_safe(),
            workload,
            tenant,
            _permit: permit,
        })
    }
}

async fn admit(workload: &Workload, pool: Pool, tenant: Tenant) -> Result<Permit, Problem> {
    let admitted = workload.admit(pool, tenant, PERMIT_WAIT_MAX).await;
    admitted.map_err(|refused| Problem::new(StatusCode::SERVICE_UNAVAILABLE, refused.to_string()))
}

/// The body of a request. It breaks off if it stalls while its visit holds a permit that is needed.
pub(super) fn body(mut request: Request) -> Body {
    let Some(permit) = request.extensions_mut().remove::<Arc<Permit>>() else { return request.into_body() };
    let chunks =
        stream::try_unfold((request.into_body().into_data_stream(), permit), |(mut chunks, permit)| async move {
            let chunk = permit.unless_stalled(chunks.next()).await?.transpose()?;
            Ok::<_, BoxError>(chunk.map(|chunk| (chunk, (chunks, permit))))
        });
    Body::from_stream(chunks.fuse())
}

/// Reads the form in a request's body.
pub(super) async fn read_form(request: Request, bytes_max: usize) -> Result<Fields, Problem> {
    let too_large = format!("The form was cut off or is larger than {} KiB.", bytes_max >> 10);
    let body = to_bytes(body(request), bytes_max).await;
    let body = body.map_err(|_| Problem::new(StatusCode::PAYLOAD_TOO_LARGE, too_large))?;
    if body.split(|byte| *byte == b'&').nth(FORM_FIELDS_MAX).is_some() {
        let too_many = format!("The form has more than {FORM_FIELDS_MAX} fields.");
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, too_many));
    }
    Ok(Fields::parse(&body))
}

impl<S: Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        read_form(request, FORM_BYTES_MAX).await
    }
}

/// Connects to this node's API, which checks the token.
pub(super) async fn connect(
    console: &Console,
    credential: Credential<'_>,
) -> Result<(Client, GetServerInfoResponse), Problem> {
    // Until the token is checked, all visitors are one tenant.
    let _permit = admit(&console.workload, Pool::Logins, Tenant::OPERATOR).await?;
    let (token, person) = match credential {
        Credential::Token(token) => (token.map(str::to_owned), None),
        Credential::Person(person) => (None, Some(person)),
    };
    let clock = Arc::clone(&console.clock);
    let rng = Arc::clone(&console.rng);
    let env = CallerEnv { clock, network: (console.network)(person), rng };
    let deadlines = Deadlines::each(CALL_MAX);
    let config = ClientConfig { token, deadlines, fail_fast: true, ..ClientConfig::new([OWN_URL]) };
    let client = Client::connect(env, config)
        .map_err(|_| Problem::new(StatusCode::UNAUTHORIZED, "the access token is invalid"))?;
    let info = client.server_info().await?;
    Ok((client, info))
}

impl Visit {
    /// Whether the visitor may use a role. This only decides what is offered, because the API checks every call.
    pub(super) fn may(&self, role: Role) -> bool {
        self.info.roles.contains(&role.into())
    }

    /// Like [`Visit::may`], for changes to the campaigns of one owner.
    pub(super) fn may_change(&self, owner: &str) -> bool {
        let is_own = |own: &String| *own == value::clean(owner) || own == owner;
        self.may(Role::Campaign) && (self.changeable.is_empty() || self.changeable.iter().any(is_own))
    }

    /// Waits for a permit among the node's uploads.
    pub(super) async fn admit_upload(&self) -> Result<Permit, Problem> {
        admit(&self.workload, Pool::Uploads, self.tenant).await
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

    /// Like [`Visit::show`], for a page that refreshes itself.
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
        let mut layout = Layout::new(title, page, Some(&self.info), Some(current));
        layout.json_link = self.is_repeatable.then(|| self.query.with("format", "json").link(&self.path));
        layout.is_live = is_live;
        layout.into_response()
    }
}
