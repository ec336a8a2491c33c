//! JSON as the program `andante` prints and reads it: names of the `.proto` files, enums by their short names, 64-bit
//! numbers as numbers, tokens as URL-safe base64.
//!
//! `tests/generated.rs` says which messages have it, and where a key differs from its field's name. What scripts read
//! never changes: a key may be added, none renamed or removed.

use base64::{
    Engine as _,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A token as text.
pub fn token_to_text(token: &[u8]) -> String {
    BASE64.encode(token)
}

/// A token from text; standard base64 is understood as well.
///
/// # Errors
/// It is no base64.
pub fn token_from_text(text: &str) -> Result<Vec<u8>, String> {
    let bytes = BASE64.decode(text).or_else(|_| BASE64.decode(text.replace('+', "-").replace('/', "_")));
    bytes.map_err(|_| format!("{text:?} is not a token. Copy the whole token from the placement"))
}

/// For fields with a token.
pub(crate) mod token {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(token: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&super::token_to_text(token))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        super::token_from_text(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// For fields with an enum `E`, which are numbers in Rust. A number that this version does not know is as not set.
pub(crate) mod by_name {
    use super::*;

    pub(crate) fn serialize<E: TryFrom<i32> + Default + Serialize, S: Serializer>(
        number: &i32,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        E::try_from(*number).unwrap_or_default().serialize(serializer)
    }

    pub(crate) fn deserialize<'de, E: Deserialize<'de> + Into<i32>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<i32, D::Error> {
        E::deserialize(deserializer).map(Into::into)
    }

    /// A list of them.
    pub(crate) fn serialize_all<E: TryFrom<i32> + Default + Serialize, S: Serializer>(
        numbers: &[i32],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(numbers.iter().map(|number| E::try_from(*number).unwrap_or_default()))
    }
}

/// For fields with a message that is always there: as if it were empty, should a server leave it out.
pub(crate) fn message<M: Clone + Default + Serialize, S: Serializer>(
    message: &Option<M>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    message.clone().unwrap_or_default().serialize(serializer)
}

/// For a field with an enum that is left out while it is not set.
pub(crate) fn is_unspecified(number: &i32) -> bool {
    *number == 0
}

/// For a node's `error`: whether it answered, and why not.
pub(crate) fn up_or_error<S: Serializer>(error: &str, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Answers<'a> {
        up: bool,
        error: &'a str,
    }
    Answers { up: error.is_empty(), error }.serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_survive_as_text_in_both_alphabets() {
        let token = [0xfb, 0xff, 0x00, 0x01];
        assert_eq!(token_to_text(&token), "-_8AAQ");
        for text in ["-_8AAQ", "+/8AAQ==", "-_8AAQ=="] {
            assert_eq!(token_from_text(text), Ok(token.to_vec()), "{text}");
        }
        assert!(token_from_text("!").is_err());
    }
}
