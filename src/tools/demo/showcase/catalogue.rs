//! The track register of the showcase, and the catalogue that one label has opted in. All of it is invented.

use andante_api::v1::{self, SelectionAction};
use andante_client::Client;
use anyhow::ensure;

use super::roster::{RELEASES, slug};

const OWNER: &str = "harbour-archive";
/// Each act with its titles. The last act is opted in only from the next month on.
pub(super) const ACTS: [(&str, &[&str]); 6] = [
    ("Biscuit Meridian", &["Crumb Latitude", "Noon Gun", "Tin Atlas", "Second Breakfast"]),
    ("Lantern Bicycle Club", &["Dynamo", "Uphill Both Ways", "Bell Before the Bend"]),
    ("Paper Harbour Pilots", &["Folded Tide", "Slack Water", "Pulp Anchor", "Dry Dock Lullaby"]),
    ("Thimble Volcano", &["Small Eruption", "Pumice", "Needle and Ash"]),
    ("Wool Satellite", &["Knitted Orbit", "Dropped Stitch", "Low Earth Cardigan"]),
    ("Zinc Meadow", &["Galvanised Clover", "Rust Season"]),
];
/// This track is in the register, but cannot be opted in.
const INELIGIBLE: (&str, &str) = ("Pumice", "a sample is not cleared");

/// Fills the register.
pub(super) async fn register(client: &Client) -> anyhow::Result<()> {
    let releases = RELEASES.iter().map(|release| (release.owner, release.act, release.titles));
    let acts = releases.chain(ACTS.map(|(act, titles)| (OWNER, act, titles)));
    let all = acts.flat_map(|(owner, act, titles)| titles.iter().map(move |title| (owner, act, *title)));
    let track = |(number, (owner, act, title)): (usize, (&str, &str, &str))| v1::TrackUpdate {
        track_id: slug(title),
        title: Some(title.into()),
        artist: Some(act.into()),
        // No country has the code XX.
        isrc: Some(format!("XXAND27{:05}", number + 1)),
        owner: Some(owner.into()),
        eligible: None,
        ineligible_reason: (title == INELIGIBLE.0).then(|| INELIGIBLE.1.into()),
    };
    let tracks = all.enumerate().map(track).collect();
    let put = client.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await?;
    ensure!(put.failures.is_empty(), "the cluster refused tracks of the demo: {:?}", put.failures.first());
    Ok(())
}

/// Opts in the catalogue.
pub(super) async fn opt_in(client: &Client) -> anyhow::Result<()> {
    for (acts, from_next_month) in [(&ACTS[..ACTS.len() - 1], false), (&ACTS[..], true)] {
        let change = v1::SelectionChange {
            owner: OWNER.into(),
            action: SelectionAction::Add.into(),
            from_next_month,
            artists: acts.iter().map(|(act, _)| (*act).to_owned()).collect(),
            ..Default::default()
        };
        client.change_selection(change, [].into()).await?;
    }
    Ok(())
}
