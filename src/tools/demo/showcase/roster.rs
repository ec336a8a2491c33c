//! The labels, acts, tracks and campaigns of the showcase. All of them are invented.

use andante_api::v1::{CampaignSpec, OwnerTerms, SetTermsRequest};
use andante_client::{CallError, Client};

use super::{DAY_MS, HOUR_MS, RELEASED_AGO_MS};

/// What makes a campaign differ from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Twist {
    None,
    /// It falls behind, because an edit raises its relevance floor above every candidate.
    HighFloor,
    /// It falls behind, because its tracks get blocked.
    Blocked,
    /// It runs on one surface and in a few markets.
    Narrow,
    /// It has a goal in plays and pays nothing.
    Goal,
    /// It gets paused.
    Paused,
    /// It starts in two days.
    Upcoming,
    /// It has just started, with a short flight and a budget that the live traffic spends visibly.
    ReleaseDay,
}

/// One campaign.
pub(super) struct Release {
    pub(super) owner: &'static str,
    pub(super) act: &'static str,
    /// The first title is also that of the release.
    pub(super) titles: &'static [&'static str],
    price_cents: u64,
    plays_per_day: u64,
    /// The days of the flight that remain at the present.
    days_left: u64,
    pub(super) twist: Twist,
}

const fn release(
    (owner, act): (&'static str, &'static str),
    titles: &'static [&'static str],
    (price_cents, plays_per_day, days_left): (u64, u64, u64),
    twist: Twist,
) -> Release {
    Release { owner, act, titles, price_cents, plays_per_day, days_left, twist }
}

const KETTLE: &str = "copper-kettle-records";
const TRAM: &str = "last-tram-music";
const MOSS: &str = "moss-and-magnet";
const EDITORS: &str = "editorial";

pub(super) const RELEASES: [Release; 14] = [
    release(
        (KETTLE, "The Tidal Librarians"),
        &["Overdue", "Salt in the Index", "Quiet Please", "Low Water Mark"],
        (12, 115, 4),
        Twist::None,
    ),
    release(
        (KETTLE, "Marmalade Observatory"),
        &["Small Comets", "Toast at Dawn", "Parallax"],
        (10, 80, 7),
        Twist::None,
    ),
    release((KETTLE, "Velvet Forklift"), &["Heavy Lifting", "Aisle Nine"], (8, 90, 5), Twist::None),
    release((KETTLE, "Ferry to Tuesday"), &["Return Ticket", "Upper Deck"], (10, 45, 11), Twist::Paused),
    release((TRAM, "Neon Allotment"), &["Night Harvest", "Glasshouse", "Seed Money"], (14, 100, 3), Twist::None),
    release((TRAM, "Polite Avalanche"), &["After You", "Soft Landing", "Snow Line"], (8, 70, 6), Twist::HighFloor),
    release((TRAM, "Umbrella Parliament"), &["Motion Carried", "Drizzle"], (12, 45, 9), Twist::Narrow),
    release((TRAM, "The Spare Lighthouses"), &["Second Beam", "Fog Signal"], (10, 65, 14), Twist::Upcoming),
    release((TRAM, "Cassette Orchard"), &["Side B Blossom", "Windfall", "Rewind"], (8, 30_000, 1), Twist::ReleaseDay),
    release((MOSS, "Porcelain Tractor"), &["Handle with Care", "Furrow"], (10, 60, 4), Twist::None),
    release((MOSS, "Accordion Weather"), &["Squeeze of Sun", "Isobars", "Cold Front"], (8, 75, 8), Twist::None),
    release((MOSS, "Moth Radio Choir"), &["Porch Light", "Long Wave"], (12, 70, 6), Twist::None),
    release((MOSS, "Submarine Picnic"), &["Wet Sandwiches", "Periscope"], (6, 50, 12), Twist::Blocked),
    release((EDITORS, "Gravel Ballet"), &["First Position", "Driveway Waltz"], (0, 55, 5), Twist::Goal),
];

/// Sets default terms that allow opt-ins, and gives each paying label a credit limit.
pub(super) async fn set_terms(client: &Client) -> Result<(), CallError> {
    let defaults =
        OwnerTerms { max_opt_in_tracks: Some(10_000), credit_limit_micros: Some(0), ..OwnerTerms::default() };
    let credit = OwnerTerms { credit_limit_micros: Some(25_000_000_000), ..OwnerTerms::default() };
    for (owner, terms) in [("", defaults), (KETTLE, credit), (TRAM, credit), (MOSS, credit)] {
        client.set_terms(SetTermsRequest { owner: owner.into(), terms: Some(terms), ..Default::default() }).await?;
    }
    Ok(())
}

pub(super) fn slug(text: &str) -> String {
    text.trim_start_matches("The ").to_lowercase().replace(' ', "-")
}

impl Release {
    pub(super) fn name(&self) -> String {
        slug(self.act)
    }

    pub(super) fn tracks(&self) -> impl Iterator<Item = String> {
        self.titles.iter().map(|title| slug(title))
    }

    /// The campaign, for a showcase whose history lasts from `first_ms` to `present_ms`.
    pub(super) fn spec(&self, first_ms: u64, present_ms: u64) -> CampaignSpec {
        let start_ms = match self.twist {
            Twist::Upcoming => present_ms + 2 * DAY_MS,
            Twist::ReleaseDay => first_ms.max(present_ms - RELEASED_AGO_MS),
            _ => first_ms,
        };
        let end_ms = (present_ms + self.days_left * DAY_MS).next_multiple_of(HOUR_MS);
        let plays = (self.plays_per_day * (end_ms - start_ms) / DAY_MS).next_multiple_of(100);
        let price_micros = self.price_cents * 10_000;
        let mut spec = CampaignSpec {
            name: self.name(),
            display_name: format!("{}: {}", self.act, self.titles[0]),
            owner: self.owner.into(),
            labels: [("format".into(), if self.titles.len() > 2 { "ep" } else { "single" }.into())].into(),
            track_ids: self.tracks().collect(),
            start_ms,
            end_ms,
            budget_micros: plays * price_micros,
            price_micros,
            expected_billable_share: 0.5,
            frequency_window_ms: DAY_MS,
            ..CampaignSpec::default()
        };
        match self.twist {
            Twist::Narrow => {
                spec.surfaces = vec!["radio".into()];
                spec.markets = ["US", "GB", "DE", "NO", "FI", "SE", "NL", "PL"].map(String::from).into();
            }
            Twist::Goal => spec.goal_plays = plays,
            Twist::None | Twist::HighFloor | Twist::Blocked | Twist::Paused | Twist::Upcoming | Twist::ReleaseDay => {}
        }
        spec
    }
}
