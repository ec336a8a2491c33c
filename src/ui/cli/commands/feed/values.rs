//! Parses and shows the names, shares and sizes of the feed's commands.

use andante_campaign::{
    limits::{FEED_LIMIT_MAX_BYTES, FEED_LIMIT_MIN_BYTES, NAME_BYTES_MAX},
    spec::is_name,
};

const UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("B", 1),
    ("GB", 1e9 as u64),
    ("MB", 1e6 as u64),
    ("KB", 1_000),
];

/// The name of a reader.
pub(super) fn name(typed: &str) -> Result<String, String> {
    if is_name(typed) {
        return Ok(typed.to_owned());
    }
    Err(format!(
        "a name has 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens, and starts and ends \
         with a letter or digit"
    ))
}

/// The exporter's target. A mistyped bucket URL is also a valid path, so the rows would go to the local disk unnoticed.
pub(super) fn target(typed: &str) -> Result<String, &'static str> {
    match typed.split_once(':') {
        Some((scheme, rest)) if ["s3", "gs"].contains(&&*scheme.to_lowercase()) && !rest.starts_with("//") => {
            Err("a bucket needs two slashes, as in s3://BUCKET/PREFIX or gs://BUCKET/PREFIX")
        }
        _ => Ok(typed.to_owned()),
    }
}

/// A share of the listeners, such as `1%` or `0.01`.
pub(super) fn share(typed: &str) -> Result<f64, &'static str> {
    let share = match typed.trim().strip_suffix('%') {
        Some(percent) => percent.trim().parse().ok().map(|percent: f64| percent / 100.0),
        // A plain 1 is refused. The user may mean 1 %, and would get a hundred times the load.
        None => typed.trim().parse().ok().filter(|share| *share < 1.0),
    };
    share
        .filter(|share| *share > 0.0 && *share <= 1.0)
        .ok_or("give a percentage above 0% and up to 100%, such as 1%, or a fraction below 1, such as 0.01")
}

/// The limit of a backlog in bytes, from a size such as `256MiB`.
pub(super) fn limit_bytes(typed: &str) -> Result<u64, &'static str> {
    let (number, unit) = typed.split_at(typed.find(char::is_alphabetic).unwrap_or(typed.len()));
    let unit = if unit.is_empty() { "B" } else { unit.trim() };
    let unit = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    let (number, (_, unit_bytes)) =
        number.trim().parse::<f64>().ok().zip(unit).ok_or("this is not a size. Examples are 256MiB and 1.5GiB")?;
    Some((number * *unit_bytes as f64) as u64)
        .filter(|bytes| (FEED_LIMIT_MIN_BYTES..=FEED_LIMIT_MAX_BYTES).contains(bytes))
        .ok_or("the limit must be from 16KiB to 4GiB")
}

/// Formats a size with a binary unit, such as `1.5 GiB`.
pub(super) fn size(bytes: u64) -> String {
    match UNITS.iter().find(|(_, unit_bytes)| bytes >= *unit_bytes) {
        Some((unit, unit_bytes)) => format!("{} {unit}", (bytes as f64 / *unit_bytes as f64 * 10.0).round() / 10.0),
        None => "0 B".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_bucket_is_not_taken_for_a_directory() {
        for wrong in ["s3:/music/feed", "s3:music", "gs:/music", "S3:/music"] {
            assert!(target(wrong).is_err(), "{wrong}");
        }
        for right in ["s3://music/feed", "gs://music", "export", "s3", "./s3:/music", "feed-12:00"] {
            assert_eq!(target(right).as_deref(), Ok(right));
        }
    }

    #[test]
    fn a_share_is_a_percentage_or_a_fraction_below_one() {
        assert_eq!(["1%", "0.5 %", "100%", "0.25"].map(share), [0.01, 0.005, 1.0, 0.25].map(Ok));
        for wrong in ["1", "5", "0", "0%", "101%", "-1%", "NaN", "NaN%", "", "half"] {
            assert!(share(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_size_is_read_with_its_unit_and_shown_in_binary_units() {
        let sizes = ["16384", "256MiB", "1.5 gib", "100MB"].map(|typed| limit_bytes(typed).map(size));
        assert_eq!(sizes, ["16 KiB", "256 MiB", "1.5 GiB", "95.4 MiB"].map(|shown| Ok(shown.to_owned())));
        assert_eq!([0, 999].map(size), ["0 B", "999 B"]);
        for wrong in ["256", "5GiB", "-1MiB", "MiB", "1 parsec", ""] {
            assert!(limit_bytes(wrong).is_err(), "{wrong}");
        }
    }
}
