//! Turns the doc comments of fields into help texts, so that the meaning of a setting is written only once.

/// Declares a struct whose field docs are also shown to operators, through `MEANINGS`. These docs must not contain
/// links.
macro_rules! documented {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[doc = $doc:literal])+ pub $field:ident: $type:ty,)+
        }
    ) => {
        $(#[$attribute])*
        pub struct $name {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        impl $name {
            /// Name and meaning of each field, in the order of their declaration.
            pub const MEANINGS: &[(&str, &str)] =
                &[$((stringify!($field), $crate::documented::meaning(concat!($($doc),+))),)+];
        }
    };
}

pub(crate) use documented;

/// A doc comment as a help text: without the final full stop.
pub(crate) const fn meaning(doc: &'static str) -> &'static str {
    let text = doc.trim_ascii();
    match text.as_bytes() {
        [.., b'.'] => text.split_at(text.len() - 1).0,
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use crate::settings::{ClusterSetting, ClusterSettings};

    #[test]
    fn docs_of_fields_become_help_texts() {
        let ClusterSetting { name, meaning, .. } = ClusterSettings::TABLE[3];
        assert_eq!(name, "heal_after_ms");
        assert_eq!(
            meaning,
            "How long a node may be unreachable before its replicas are rebuilt on other nodes. 0 means never"
        );
    }
}
