//! The campaigns of a list as a sheet that the upload accepts.

use andante_ui_shared::{campaign::exported, titles};
use axum::http::StatusCode;

use super::{csv_file, dialect, list::filters, listed::Whole};
use crate::{
    problem::Problem,
    visit::{Answer, Visit},
};

/// The file is built in memory, so that a failure never leaves a part of it. This holds about 100,000 small campaigns.
const FILE_BYTES_MAX: usize = 32 << 20;

pub(super) async fn download(visit: Visit) -> Answer {
    let mut whole = Whole::new(filters(&visit.query)?);
    let dialect = dialect(&visit);
    let has_titles = Box::pin(titles::has_register(&visit.client)).await;
    let mut text = exported::header(dialect, has_titles);
    while let Some(page) = Box::pin(whole.next(&visit)).await? {
        let titles = if has_titles { Some(Box::pin(exported::titles(&visit.client, &page)).await) } else { None };
        text.extend(page.iter().map(|campaign| exported::row(campaign, dialect, titles.as_ref())));
        if text.len() > FILE_BYTES_MAX {
            let why =
                format!("The file would be larger than {} MiB. Narrow the list with a filter.", FILE_BYTES_MAX >> 20);
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
    }
    Ok(csv_file(&["campaigns"], text))
}
