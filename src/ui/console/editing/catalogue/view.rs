//! Which part of a catalogue an address asks for, and the links to other parts and to changes.

use crate::fields::{Fields, link};

#[derive(Debug, Clone, Default)]
pub(super) struct View {
    /// It is empty if the visitor still has to choose one.
    pub(super) owner: String,
    pub(super) search: String,
    /// The artist whose tracks are listed. An empty name stands for the tracks without an artist.
    pub(super) artist: Option<String>,
    /// The register's page token at which the part begins, and the rows of that part that earlier pages have shown.
    pub(super) after: String,
    pub(super) skip: usize,
}

/// What a change opts in or withdraws.
#[derive(Debug, Clone, Copy)]
pub(super) enum Subject<'a> {
    All,
    Artist(&'a str),
    Track(&'a str),
}

impl View {
    /// `own` has the owners of the visitor's token.
    pub(super) fn of(fields: &Fields, own: &[String]) -> Self {
        let owner = match (fields.get("owner"), own) {
            ("", [only]) => only.clone(),
            (given, _) => given.to_owned(),
        };
        let has_artist = !fields.get("artist").is_empty() || !fields.get("no-artist").is_empty();
        Self {
            owner,
            search: fields.get("search").to_owned(),
            artist: has_artist.then(|| fields.get("artist").to_owned()),
            after: fields.get("after").to_owned(),
            skip: fields.get("skip").parse().unwrap_or(0),
        }
    }

    /// Whether this is the first page of all artists.
    pub(super) fn is_start(&self) -> bool {
        self.search.is_empty() && self.artist.is_none() && self.after.is_empty() && self.skip == 0
    }

    pub(super) fn fields(&self) -> Fields {
        let skip = if self.skip == 0 { String::new() } else { self.skip.to_string() };
        Fields::default()
            .with("owner", &self.owner)
            .with("search", &self.search)
            .with("artist", self.artist.as_deref().unwrap_or_default())
            .with("no-artist", if self.artist.as_deref() == Some("") { "yes" } else { "" })
            .with("after", &self.after)
            .with("skip", &skip)
    }

    pub(super) fn link(&self) -> String {
        self.fields().link("/catalogue")
    }

    pub(super) fn start_link(&self) -> String {
        link("/catalogue", &[("owner", &self.owner)])
    }

    pub(super) fn artist_link(&self, artist: &str) -> String {
        Self { artist: Some(artist.to_owned()), after: String::new(), skip: 0, ..self.clone() }.link()
    }

    /// The link to the preview of a change, from which the visitor returns to this view.
    pub(super) fn change_link(&self, adds: bool, subject: Subject<'_>) -> String {
        let (name, value) = match subject {
            Subject::All => ("all", "yes"),
            Subject::Artist(artist) => ("by", artist),
            Subject::Track(id) => ("track", id),
        };
        self.fields().with("do", if adds { "add" } else { "withdraw" }).with(name, value).link("/catalogue/change")
    }

    /// The link to the form of a new campaign for this track.
    pub(super) fn booking_link(&self, id: &str, title: &str) -> String {
        link("/campaigns/new", &[("owner", &self.owner), ("track", id), ("title", title)])
    }
}
