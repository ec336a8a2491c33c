//! Why a call has not reached a step of the funnel.

use std::{borrow::Cow, cmp::Ordering, collections::VecDeque, mem::discriminant};

/// Any other cause says more than [`Cause::NoWinner`], and weighs this many times as much.
const TELLING_WEIGHT: usize = 4;

/// The cause for one call. Causes of one variant count as the same, unless they are texts.
#[derive(Debug, Clone, PartialEq)]
pub enum Cause {
    /// A clause that begins in lower case and has no full stop.
    Text(Cow<'static, str>),
    /// The same, for campaigns that want no placement now.
    Resting(&'static str),
    /// Nothing stood in the way of a request's candidates, but none has won. Most requests of a healthy service end so.
    NoWinner,
    /// Most relevances of a request are invalid, such as this one.
    Relevance(f64),
    /// No candidate of a request has a campaign. This is the id of the first one.
    Track(String),
    /// A play of this many milliseconds was too short to bill.
    ShortPlay(u64),
}

impl Cause {
    fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Text(text), Self::Text(other)) => text == other,
            _ => discriminant(self) == discriminant(other),
        }
    }

    fn compare_values(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Relevance(relevance), Self::Relevance(other)) => relevance.total_cmp(other),
            (Self::ShortPlay(length_ms), Self::ShortPlay(other)) => length_ms.cmp(other),
            _ => Ordering::Equal,
        }
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::Text(text) => text.to_string(),
            Self::Resting(text) => (*text).to_owned(),
            Self::NoWinner => {
                "no boost moves a candidate into the slate. Check the scale of the relevances, the slate's \
                               length and its pinned tracks"
                    .to_owned()
            }
            Self::Relevance(relevance) => format!(
                "most relevances are invalid, such as {relevance:.2}. They must be from 0 to 1,000,000, and must not be negative"
            ),
            Self::Track(id) => {
                format!(
                    "no campaign has the track ids of the requests, such as {id:?}. Compare them with the campaigns' ids"
                )
            }
            Self::ShortPlay(length_ms) => format!(
                "the typical length of a play is {length_ms} ms, which is too short to bill. Check that `stream_ms` is in \
                 milliseconds"
            ),
        }
    }
}

/// The commonest of some causes, with the median of its values.
pub(super) fn commonest(causes: &VecDeque<Cause>) -> Option<&Cause> {
    let weight = |cause: &&Cause| {
        let count = causes.iter().filter(|other| other.is_like(cause)).count();
        if **cause == Cause::NoWinner { count } else { count * TELLING_WEIGHT }
    };
    let commonest = causes.iter().max_by_key(weight)?;
    let mut alike: Vec<&Cause> = causes.iter().filter(|other| other.is_like(commonest)).collect();
    alike.sort_unstable_by(|one, other| one.compare_values(other));
    Some(alike[alike.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::{Cause::*, *};

    #[test]
    fn texts_count_one_by_one_and_values_together() {
        let text = |text: &'static str| Text(text.into());
        assert_eq!(commonest(&[text("a"), text("b"), text("a"), Relevance(-1.0)].into()), Some(&text("a")));
        assert_eq!(commonest(&[NoWinner, NoWinner, text("a"), NoWinner].into()), Some(&text("a")));
        let mixed = [ShortPlay(240), text("a"), ShortPlay(3), text("a"), ShortPlay(187), text("b")];
        assert_eq!(commonest(&mixed.into()), Some(&ShortPlay(187)));
        assert_eq!(commonest(&VecDeque::new()), None);
    }
}
