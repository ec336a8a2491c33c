//! Finds the artists that a caller means. A name identifies an artist, so it is not matched like a search.

use std::collections::{BTreeMap, BTreeSet};

use andante_base::work::checkpoint;
use andante_campaign::proto::Track;
use andante_formats::value::{clean, fold};
use andante_rules::register::{READ_MAX, TrackFilter};
use tokio::time::Instant;

use crate::{ReadError, register::Register};

/// What stands between the names in the credit of a collaboration, as [`fold`] writes it.
const JOINERS: [&str; 16] = [
    ",",
    ";",
    "/",
    "、",
    "×",
    " & ",
    " + ",
    " x ",
    " and ",
    " with ",
    " feat. ",
    " feat ",
    " ft. ",
    " featuring ",
    " vs. ",
    " vs ",
];
/// A credit is searched for this many names.
const NAMES_MAX: usize = 32;
/// The names that a message lists.
const NAMED_MAX: usize = 10;

/// The known names that resemble one which was asked for.
#[derive(Debug, Default)]
struct Similar {
    /// They differ from it at most in case and accents. Each has the ids of its tracks.
    spellings: BTreeMap<String, Vec<String>>,
    collaborations: BTreeSet<String>,
}

/// Collects what is known about some names.
#[derive(Debug)]
pub(crate) struct ArtistSearch {
    asked: Vec<String>,
    /// By the folded name.
    similar: BTreeMap<String, Similar>,
}

/// The artists that were meant.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Chosen {
    /// Each name as it is known, with the ids of its tracks.
    pub(crate) artists: BTreeMap<String, Vec<String>>,
    /// The names that fit no artist, each with a remark about its collaborations or an empty text.
    pub(crate) unknown: Vec<(String, String)>,
    /// What the caller may have meant too.
    pub(crate) warnings: Vec<String>,
}

impl ArtistSearch {
    pub(crate) fn new(names: &[String]) -> Self {
        let asked: Vec<String> = names.iter().map(|name| clean(name)).collect();
        Self { similar: asked.iter().map(|name| (fold(name), Similar::default())).collect(), asked }
    }

    /// Learns of an artist, and maybe of one of its tracks.
    pub(crate) fn note(&mut self, artist: &str, track: Option<String>) {
        let folded = fold(artist);
        if let Some(similar) = self.similar.get_mut(&folded) {
            similar.spellings.entry(artist.to_owned()).or_default().extend(track);
        }
        let credit = folded.replace(['(', '['], " ").replace([')', ']'], "");
        let joints = JOINERS.iter().flat_map(|joiner| credit.match_indices(joiner)).take(NAMES_MAX);
        let (ends, starts): (Vec<usize>, Vec<usize>) = joints.map(|(at, joiner)| (at, at + joiner.len())).unzip();
        // A name may itself have a joiner, as that of a duo does.
        for (start, end) in starts
            .iter()
            .chain(&[0])
            .flat_map(|start| ends.iter().copied().chain([credit.len()]).map(|end| (*start, end)))
        {
            let name = credit.get(start..end).map(str::trim).filter(|name| *name != folded);
            if let Some(similar) = name.and_then(|name| self.similar.get_mut(name)) {
                similar.collaborations.insert(artist.to_owned());
            }
        }
    }

    /// Learns of an owner's tracks in the register.
    pub(crate) async fn read(
        &mut self,
        register: &Register,
        owner: &str,
        eligible: Option<bool>,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let search = if let [only] = &self.asked[..] { only.clone() } else { String::new() };
        let filter = TrackFilter { owners: vec![owner.to_owned()], search, eligible, ..TrackFilter::default() };
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = Box::pin(register.list_tracks(&filter, &after, 8 * READ_MAX, deadline)).await?;
            for Track { id, artist, .. } in page.tracks {
                checkpoint().await;
                self.note(&artist, Some(id));
            }
            next = page.next;
        }
        Ok(())
    }

    /// An exact name wins. Another spelling counts if it fits only one artist.
    ///
    /// # Errors
    /// A name fits several artists. The text lists them.
    pub(crate) fn choose(&self) -> Result<Chosen, String> {
        let mut chosen = Chosen::default();
        for name in &self.asked {
            let Similar { spellings, collaborations } = &self.similar[&fold(name)];
            match spellings.get_key_value(name).or(spellings.first_key_value().filter(|_| spellings.len() == 1)) {
                Some((artist, tracks)) => drop(chosen.artists.insert(artist.clone(), tracks.clone())),
                None if spellings.is_empty() => {
                    let shared =
                        listed(collaborations.iter()).map(|names| format!(". The name appears only in {names}"));
                    chosen.unknown.push((name.clone(), shared.unwrap_or_default()));
                }
                None => {
                    let names = listed(spellings.keys()).unwrap_or_default();
                    return Err(format!("{name:?} fits several artists: {names}. Write one of these names exactly"));
                }
            }
        }
        let similar = self.similar.values().flat_map(|similar| similar.spellings.keys().chain(&similar.collaborations));
        let others: BTreeSet<&String> = similar.filter(|name| !chosen.artists.contains_key(*name)).collect();
        let warning = |names| {
            format!("the tracks of {names} are not included, because each counts as another artist. Name them too")
        };
        chosen.warnings.extend(listed(others.into_iter()).map(warning));
        Ok(chosen)
    }
}

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> Option<String> {
    let more = names.len().checked_sub(NAMED_MAX + 1).map(|more| format!(" and {} more", more + 1));
    let named = names.take(NAMED_MAX).map(|name| format!("{name:?}")).reduce(|all, name| format!("{all}, {name}"))?;
    Some(named + &more.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 10] = [
        "LiSA",
        "LISA",
        "Rosé",
        "मीरा",
        "मोर",
        "Tide & Low",
        "Tide & Low feat. Rosé",
        "Ana (ft. Tide & Low)",
        "Tidewater",
        "Ana, Bo",
    ];

    fn choose(name: &str) -> Result<Chosen, String> {
        let mut search = ArtistSearch::new(&[name.to_owned()]);
        KNOWN.iter().for_each(|artist| search.note(artist, Some("id".into())));
        search.choose()
    }

    #[test]
    fn an_exact_name_wins_and_similar_ones_are_named() {
        for (asked, artist, others) in [
            ("LiSA", "LiSA", "\"LISA\" are"),
            ("rose", "Rosé", "\"Tide & Low feat. Rosé\" are"),
            ("मीरा", "मीरा", ""),
            ("Tide & Low", "Tide & Low", "\"Ana (ft. Tide & Low)\", \"Tide & Low feat. Rosé\" are"),
        ] {
            let Chosen { artists, unknown, warnings } = choose(asked).expect(asked);
            assert_eq!((Vec::from_iter(artists.keys()), unknown), (vec![&artist.to_owned()], vec![]));
            assert!(warnings.concat().contains(&format!("of {others}")) != others.is_empty(), "{asked}: {warnings:?}");
        }
    }

    #[test]
    fn an_ambiguous_name_is_refused_with_the_choices_and_an_unknown_one_with_its_collaborations() {
        assert!(choose("lisa").expect_err("fits two").contains("\"LISA\", \"LiSA\""));
        assert_eq!(
            choose("Bo").expect("fits none").unknown,
            [("Bo".into(), ". The name appears only in \"Ana, Bo\"".into())]
        );
        assert_eq!(choose("मार").expect("fits none").unknown, [("मार".into(), String::new())]);
    }
}
