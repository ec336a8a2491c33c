//! The links between the pages of one owner.

use andante_api::v1::Role;
use askama::Template;

use crate::{fields::link, visit::Visit};

/// Each page with its title and its path.
const PAGES: [(&str, &str); 4] = [
    ("Results", "/owner"),
    ("Statements", "/owner/statements"),
    ("Account", "/owner/account"),
    ("Terms and credit", "/owner/terms"),
];

#[derive(Template)]
#[template(path = "owner_tabs.html")]
pub(super) struct OwnerTabs {
    /// The link, the title, and whether it is the open page.
    tabs: Vec<(String, &'static str, bool)>,
}

impl OwnerTabs {
    /// A visitor with a single owner has these pages in the main navigation, and gets no tabs.
    pub(super) fn new(visit: &Visit, owner: &str, path: &str) -> Self {
        let is_needed = visit.info.owners.len() != 1 && visit.may(Role::Reader) && !owner.is_empty();
        let period = visit.query.get("period");
        let tab =
            |(title, to): (&'static str, &str)| (link(to, &[("name", owner), ("period", period)]), title, to == path);
        Self { tabs: PAGES.into_iter().filter(|_| is_needed).map(tab).collect() }
    }
}
