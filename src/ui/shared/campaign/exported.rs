//! The lines of an exported sheet. If the cluster has a track register, a last column has the titles of the tracks.

use andante_api::v1::Campaign;
use andante_client::Client;

use super::sheet::{
    self, TITLES,
    cell::{self, Dialect, MARK},
};
use crate::{look::first_of, titles::Titles};

/// The tracks of a campaign whose titles a table shows. Even the longest ones then fit into a spreadsheet's cell.
const TITLES_MAX: usize = 30;

/// The first line of an exported sheet.
pub fn header(dialect: Dialect, has_titles: bool) -> String {
    let titles = if has_titles { format!("{}{TITLES}", dialect.separator) } else { String::new() };
    format!("{MARK}{}{titles}\n", sheet::header(dialect))
}

/// Reads the titles that the rows of these campaigns show.
pub async fn titles(client: &Client, campaigns: &[Campaign]) -> Titles {
    let ids: Vec<String> = campaigns.iter().flat_map(|one| track_ids(one).iter().take(TITLES_MAX)).cloned().collect();
    Titles::read(client, ids).await
}

/// A campaign's line in an exported sheet.
pub fn row(campaign: &Campaign, dialect: Dialect, titles: Option<&Titles>) -> String {
    let titles = titles.map(|titles| {
        let tracks: Vec<String> = track_ids(campaign).iter().map(|id| titles.show(id)).collect();
        format!("{}{}", dialect.separator, cell::line(vec![cell::write(&first_of(&tracks, TITLES_MAX))], dialect))
    });
    format!("{}{}\n", sheet::row(campaign, dialect), titles.unwrap_or_default())
}

fn track_ids(campaign: &Campaign) -> &[String] {
    campaign.spec.as_ref().map_or(&[], |spec| &spec.track_ids)
}
