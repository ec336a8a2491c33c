//! The id of a placement, which joins a caller's logs with the feed and the decision log.
//!
//! An id is the letter `p` and some bytes of the placement's token in lowercase hexadecimal. It leaves out the listener
//! and the signature that a billing needs. `src/campaign/token.rs` has the layouts of the tokens.
//!
//! | version of the token | bytes of the token, counted from 0 | characters of the id |
//! |---|---|---|
//! | 1 | 6 to 21, 24 and 25 | 37 |
//! | 2 | 6 to 23, 32 to 46 | 67 |
//! | 3 | 6 to 23, 32 to 53, 1 | 83 |

const PREFIX: char = 'p';
/// The numbers of bytes that an id can have.
const LENGTHS: [usize; 3] = [18, 33, 41];

/// The id of the placement with this token. It is `None` if the bytes have neither the version nor the length of a token.
/// The token's signature is not checked.
pub fn of_token(token: &[u8]) -> Option<String> {
    let parts: [&[u8]; 3] = match (token.first()?, token.len()) {
        (1, 58) => [&token[6..22], &token[24..26], &[]],
        (2, 64) => [&token[6..24], &token[32..47], &[]],
        (3, 64) => [&token[6..24], &token[32..54], &token[1..2]],
        _ => return None,
    };
    let mut bytes = [0; LENGTHS[2]];
    let mut length = 0;
    for part in parts {
        bytes[length..][..part.len()].copy_from_slice(part);
        length += part.len();
    }
    let mut id = String::with_capacity(1 + 2 * length);
    append(&mut id, &bytes[..length]);
    Some(id)
}

/// Appends the id with these bytes to a text.
pub fn append(text: &mut String, bytes: &[u8]) {
    let digit = |bits: u8| bits + if bits < 10 { b'0' } else { b'a' - 10 };
    text.push(PREFIX);
    // Every placement and every outcome gets an id. The compiler converts many bytes of a buffer at once.
    for bytes in bytes.chunks(LENGTHS[2]) {
        let mut pairs = [[0; 2]; LENGTHS[2]];
        pairs.iter_mut().zip(bytes).for_each(|(pair, byte)| *pair = [digit(byte >> 4), digit(byte & 0xf)]);
        text.push_str(str::from_utf8(pairs[..bytes.len()].as_flattened()).expect("digits are ASCII"));
    }
}

/// The bytes of an id in either case. It is `None` if the text does not have the form of an id. No token has that form.
pub fn parse(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix([PREFIX, 'P'])?.as_bytes().as_chunks::<2>() else { return None };
    let digit = |letter: u8| char::from(letter).to_digit(16);
    let bytes = pairs.iter().map(|[high, low]| Some(((digit(*high)? << 4) | digit(*low)?) as u8));
    LENGTHS.contains(&pairs.len()).then(|| bytes.collect())?
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tests of the Python and Java clients have the same examples.
    #[test]
    fn the_id_of_each_version_is_fixed_for_ever() {
        let token = |version: u8, length: u8| [version].into_iter().chain(1..length).collect::<Vec<_>>();
        for (token, expected) in [
            (token(1, 58), "p060708090a0b0c0d0e0f1011121314151819"),
            (token(2, 64), "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e"),
            (token(3, 64), "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e2f30313233343501"),
        ] {
            assert_eq!(of_token(&token).as_deref(), Some(expected));
            let mut again = String::new();
            append(&mut again, &parse(&expected.to_uppercase()).expect("an id"));
            assert_eq!(again, expected);
        }
        for other in [vec![], token(1, 64), token(3, 63), token(4, 64)] {
            assert_eq!(of_token(&other), None);
        }
    }

    #[test]
    fn other_text_is_no_id() {
        let digits = "0".repeat(80);
        for text in ["", "p", "play", "p{}0", "p{}000", "q{}00", "p{}0g", "p{}+1", "p{}é", " p{}00"] {
            assert_eq!(parse(&text.replace("{}", &digits)), None, "{text}");
        }
    }
}
