//! The page that says what a change will do, and asks for its confirmation.

use askama::Template;
use axum::response::Response;
use serde_json::json;

use crate::{
    editing::control::Message,
    fields::Fields,
    visit::{Section, Visit},
};

/// The hidden input with the version that the visitor has reviewed.
const VERSION: &str = "version";

#[derive(Default, Template)]
#[template(path = "accounts/review.html")]
pub(super) struct Review {
    pub(super) title: String,
    /// The form's address, and the inputs that the confirmation sends again.
    pub(super) action: &'static str,
    pub(super) hidden: Fields,
    pub(super) warnings: Vec<Message>,
    /// Each value that changes, with what it is and what it will be.
    pub(super) changes: Vec<[String; 3]>,
    pub(super) consequences: Vec<String>,
    /// The name, the link and the faults of each campaign that will not fit.
    pub(super) misfits: Vec<(String, String, String)>,
    /// What cannot be undone, if anything.
    pub(super) finality: &'static str,
    pub(super) button: &'static str,
    pub(super) is_dangerous: bool,
    /// Whether the visitor has confirmed a review of another version.
    pub(super) is_outdated: bool,
}

/// Whether the visitor has confirmed the review of this version.
pub(super) fn is_confirmed(form: &Fields, version: &str) -> bool {
    form.get("step") == "apply" && form.get(VERSION) == version
}

impl Review {
    /// `form` is what the visitor has sent, and `version` is that of what the review rests on.
    pub(super) fn show(mut self, visit: &Visit, form: &Fields, version: &str) -> Response {
        self.is_outdated = form.get("step") == "apply";
        self.hidden = self.hidden.with(VERSION, version);
        let data = json!({"changes": self.changes, "consequences": self.consequences, VERSION: version});
        visit.show(Section::Owners, &self.title, &self, &data)
    }
}
