//! Why a call has not reached a step of the funnel.

use std::{borrow::Cow, cmp::Ordering, collections::VecDeque, mem::discriminant};

/// The cause for one call. Causes of one variant count as the same, unless they are texts.
#[derive(Debug, Clone, PartialEq)]
pub enum Cause {
    /// A clause that begins in lower case and has no full stop.
    Text(Cow<'static, str>),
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

    fn text(&self) -> String {
        match self {
            Self::Text(text) => text.to_string(),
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

/// The commonest of some causes in words, with the median of its values. It is empty if there is none.
pub(super) fn commonest(causes: &VecDeque<Cause>) -> String {
    let count = |cause: &&Cause| causes.iter().filter(|other| other.is_like(cause)).count();
    let Some(commonest) = causes.iter().max_by_key(count) else { return String::new() };
    let mut alike: Vec<&Cause> = causes.iter().filter(|other| other.is_like(commonest)).collect();
    alike.sort_unstable_by(|one, other| one.compare_values(other));
    alike[alike.len() / 2].text()
}

#[cfg(test)]
mod tests {
    use super::{Cause::*, *};

    #[test]
    fn texts_count_one_by_one_and_values_together() {
        let text = |text: &'static str| Text(text.into());
        assert_eq!(commonest(&[text("a"), text("b"), text("a"), Relevance(-1.0)].into()), "a");
        let mixed = [ShortPlay(240), text("a"), ShortPlay(3), text("a"), ShortPlay(187), text("b")];
        assert!(commonest(&mixed.into()).contains(" 187 ms"));
        assert_eq!(commonest(&VecDeque::new()), "");
    }
}
