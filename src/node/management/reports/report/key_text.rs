//! A text in the key of a report's row.

/// An owner, a campaign or another text by which rows are grouped. It sorts like the text itself.
///
/// Most reports leave some of these texts empty. An empty `String` points to no memory, and on processors with AVX-512, glibc
/// takes many times longer to compare it than a short text. This type therefore stores an empty text as `None`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyText(Option<String>);

impl From<String> for KeyText {
    fn from(text: String) -> Self {
        Self(if text.is_empty() { None } else { Some(text) })
    }
}

impl From<KeyText> for String {
    fn from(text: KeyText) -> Self {
        text.0.unwrap_or_default()
    }
}
