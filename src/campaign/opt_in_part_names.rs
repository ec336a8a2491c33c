//! The names of the campaigns that carry opt-ins, such as `opt-in.5f0c…e1.9b27…4a.0`. The parts are the hashes of the
//! owner and of the artist, and a number.
//!
//! Backup programs of earlier releases verify names, so an opt-in part needs one that any campaign could have had. New
//! campaigns cannot get such a name. If an older one has it, the opt-in part takes another number.

use xxhash_rust::xxh3::xxh3_64;

use crate::book::opt_in_parts::owner_key;

const PREFIX: &str = "opt-in.";

/// The name of an opt-in part.
pub fn opt_in_part_name(owner: &str, artist: &str, part: u64) -> String {
    format!("{}{:016x}.{part}", opt_in_part_prefix(owner), xxh3_64(artist.as_bytes()))
}

/// What the names of an owner's opt-in parts begin with. An empty owner stands for all.
pub fn opt_in_part_prefix(owner: &str) -> String {
    if owner.is_empty() { PREFIX.to_owned() } else { format!("{PREFIX}{:016x}.", owner_key(owner)) }
}

/// Whether a name has the form that is reserved for opt-in parts.
pub fn is_opt_in_part_name(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PREFIX) else { return false };
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parts: Vec<&str> = rest.split('.').collect();
    matches!(parts[..], [owner, artist, part] if is_hash(owner) && is_hash(artist) && part.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::is_name;

    #[test]
    fn only_the_exact_form_is_reserved() {
        let name = opt_in_part_name("Nordljus AB", "Åsa", u64::MAX);
        assert!(
            is_name(&name) && is_opt_in_part_name(&name) && name.starts_with(&opt_in_part_prefix("Nordljus AB")),
            "{name}"
        );
        for name in ["opt-in", "opt-in.2027.spring.1", "opt-in.0123456789abcdef.1"] {
            assert!(!is_opt_in_part_name(name), "{name}");
        }
    }
}
