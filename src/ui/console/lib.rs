//! The web console, which every node serves on its client port.
//!
//! The console is a client like the commands, and uses the same parsers and wording. Each request gets a client of its
//! own with the visitor's token, so the API decides what a visitor may see and do. Only the feed's status is shared
//! between visitors, for a few seconds and after a check of their roles. Nothing runs between requests.
//!
//! - [`guard`] checks every request, passes it to the console's own threads, and sets the security headers.
//! - [`credential`] finds the visitor's token, or the person whom a sign-on proxy vouches for.
//! - [`visit`] gives a handler its client, and puts its page into the [`layout`]. [`problem`] shows failures.
//! - [`missing`] limits the wait for a cluster that does not answer, and names the parts that a page lacks.
//! - [`root`] adds the path of a proxy to every address, so that pages need not know it.
//! - [`fields`] reads queries and forms. [`text`] formats values and commands, and [`amounts`] the money of an account.
//! - The other modules have the pages. Their templates are in `templates`, and escape every value.

mod accounts;
mod amounts;
mod campaigns;
mod chart;
mod cluster;
mod credential;
mod download;
mod editing;
mod fields;
mod guard;
mod layout;
mod login;
mod missing;
mod owner_tabs;
mod problem;
mod root;
mod settings;
mod text;
mod trial;
mod visit;

use std::sync::Arc;

use andante_base::{
    access::SignOn,
    pages::{Inside, Pages},
    work::Workload,
};
use andante_cluster::env::{Clock, Env, Rng};
use andante_ui_shared::threads::Threads;
use anyhow::Context as _;
use axum::{
    Router,
    extract::{Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::{from_fn_with_state, map_request_with_state},
    routing::get,
};

use self::problem::Problem;
pub use self::root::Root;

/// The client needs an address, although every address leads to this node.
const OWN_URL: &str = "http://localhost:1";

/// The files that pages refer to, each with its path and type.
const ASSETS: [(&str, &str, &str); 4] = [
    (
        "/assets/console.css",
        "text/css; charset=utf-8",
        concat!(
            include_str!("assets/base.css"),
            include_str!("assets/campaigns.css"),
            include_str!("assets/editing.css"),
            include_str!("assets/accounts.css"),
            include_str!("assets/cluster.css"),
        ),
    ),
    ("/assets/console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("/assets/icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    // A browser asks for this path when it shows JSON.
    ("/favicon.ico", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// How the client port is protected.
#[derive(Default)]
pub struct Protection {
    /// Whether visitors must sign in.
    pub needs_token: bool,
    /// Whether the node itself serves TLS.
    pub has_tls: bool,
    /// The names under which a node without tokens answers, beside IP addresses.
    pub host_names: Vec<String>,
    /// Where a proxy offers the console.
    pub root: Root,
    /// The sign-on proxy that may vouch for visitors.
    pub sign_on: Option<Arc<SignOn>>,
}

/// What all requests share.
struct Console {
    protection: Protection,
    /// The environment of the visitors' clients.
    clock: Arc<dyn Clock>,
    network: Inside,
    rng: Arc<dyn Rng>,
    threads: Threads,
    /// Each page takes a place there, so that visitors cannot crowd out the rankers or each other.
    workload: Arc<Workload>,
}

/// The routes of some pages.
type Routes = Router<Arc<Console>>;

/// Starts the console's threads, and returns its pages for the node's client port.
pub fn pages(protection: Protection, env: &Env) -> anyhow::Result<Pages> {
    let threads = Threads::for_console().context("cannot start the threads for the console")?;
    let clock = Arc::clone(&env.clock);
    let rng = Arc::clone(&env.rng);
    Ok(Box::new(move |network, workload| {
        let console = Arc::new(Console { protection, clock, network, rng, threads, workload });
        let assets = ASSETS.into_iter().fold(Routes::new(), |routes, (path, kind, content)| {
            routes.route(path, get(async move || ([(CONTENT_TYPE, kind)], content)))
        });
        let pages = [
            login::routes(),
            campaigns::routes(),
            editing::routes(),
            accounts::routes(),
            trial::routes(),
            cluster::routes(),
        ]
        .into_iter()
        .fold(assets, Routes::merge)
        .fallback(async || Problem::new(StatusCode::NOT_FOUND, "The console has no page at this address."))
        .method_not_allowed_fallback(async || {
            Problem::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "This address cannot be used in this way. Use the links and buttons of the pages.",
            )
        })
        .layer(from_fn_with_state(Arc::clone(&console), guard::guard))
        .with_state(Arc::clone(&console));
        // The root is removed only from an address that has no page, because it may be named like one.
        let under_root =
            Router::new().fallback_service(pages.clone()).layer(map_request_with_state(console, remove_root));
        pages.fallback_service(under_root)
    }))
}

async fn remove_root(State(console): State<Arc<Console>>, mut request: Request) -> Request {
    if let Some(inside) = console.protection.root.remove_from(request.uri()) {
        *request.uri_mut() = inside;
    }
    request
}
