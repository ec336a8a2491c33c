//! The campaigns of a list as a sheet that the upload accepts.

use andante_api::v1::Campaign;
use andante_client::Client;
use andante_ui_shared::{
    campaign::{exported, sheet::cell::Dialect},
    titles,
};
use axum::{BoxError, body::Body};
use futures::{StreamExt as _, stream};

use super::{csv_file, dialect, list::filters, listed::Whole};
use crate::visit::{Answer, Visit};

/// A download, of which only one page is in memory at a time.
struct Export {
    client: Client,
    whole: Whole,
    dialect: Dialect,
    has_titles: bool,
}

/// A failure on the first page is shown as usual. A later one breaks the response off, so that the browser reports a
/// failed download and keeps no file.
pub(super) async fn download(visit: Visit) -> Answer {
    let whole = Whole::new(filters(&visit.query)?);
    let has_titles = Box::pin(titles::has_register(&visit.client)).await;
    let mut export = Export { client: visit.client.clone(), whole, dialect: dialect(&visit), has_titles };
    let first = Box::pin(export.whole.next(&export.client)).await?.unwrap_or_default();
    let start = exported::header(export.dialect, has_titles) + &export.rows(&first).await;
    let rest = stream::try_unfold(export, |mut export| async move {
        let Some(page) = export.whole.next(&export.client).await? else { return Ok::<_, BoxError>(None) };
        Ok(Some((export.rows(&page).await, export)))
    });
    Ok(csv_file(&["campaigns"], Body::from_stream(stream::iter([Ok(start)]).chain(rest))))
}

impl Export {
    async fn rows(&self, page: &[Campaign]) -> String {
        let titles = if self.has_titles { Some(Box::pin(exported::titles(&self.client, page)).await) } else { None };
        page.iter().map(|campaign| exported::row(campaign, self.dialect, titles.as_ref())).collect()
    }
}
