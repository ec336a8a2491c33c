//! The parts of Protobuf's wire format that the decoders of score requests read themselves.

use prost::decode_length_delimiter;

pub(super) const VARINT: u8 = 0;
pub(super) const DOUBLE: u8 = 1;
pub(super) const DELIMITED: u8 = 2;

/// The first byte of a field up to number 15, which holds its number and its wire type.
pub(super) const fn key(number: u8, wire_type: u8) -> u8 {
    (number << 3) | wire_type
}

/// The first two bytes of a field from number 16 on.
pub(super) const fn long_key(number: u8, wire_type: u8) -> [u8; 2] {
    [0x80 | key(number % 16, wire_type), number / 16]
}

/// Splits off a value that begins with its length.
#[inline]
pub(super) fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match **rest {
        [length @ ..0x80, ..] => {
            *rest = &rest[1..];
            length.into()
        }
        _ => decode_length_delimiter(&mut *rest).ok()?,
    };
    rest.split_off(..length)
}
