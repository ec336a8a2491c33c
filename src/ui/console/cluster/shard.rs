//! One shard: where it is, and which campaigns and owners cause its work.

use andante_api::v1::{ExplainRequest, explain_request::Subject};
use andante_ui_shared::operation::{shard_name, shard_or_directory};
use askama::Template;
use axum::http::StatusCode;

use crate::{
    problem::Problem,
    text,
    visit::{Answer, Section, Visit},
};

#[derive(Template)]
#[template(path = "cluster/shard.html")]
struct Page {
    title: String,
    sentences: Vec<String>,
    command: String,
}

pub(super) async fn page(visit: Visit) -> Answer {
    let no_number = |_| Problem::new(StatusCode::BAD_REQUEST, "The field id must be the number of a shard.");
    let shard = shard_or_directory(visit.query.get("id")).map_err(no_number)?;
    let reasons = visit.client.explain(ExplainRequest { subject: Some(Subject::Shard(shard)) }).await?.reasons;
    let page = Page {
        title: format!("Shard: {}", shard_name(shard)),
        sentences: reasons.iter().map(|reason| text::sentence(reason)).collect(),
        command: text::command(["cluster", "explain", "shard", &shard_name(shard)]),
    };
    Ok(visit.show_live(Section::Cluster, &page.title, &page, &serde_json::json!({"reasons": reasons})))
}
