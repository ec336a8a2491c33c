//! Values of options as people type them.

use std::{
    collections::{BTreeMap, HashSet},
    convert::Infallible,
    path::PathBuf,
    str::FromStr,
};

use andante_formats::value;
use clap::builder::{OsStringValueParser, PathBufValueParser, TypedValueParser};

use super::{failure::Failure, time};

const EMPTY_FILTER: &str = "must not be empty, because that would select every campaign";

/// Text without spaces around it, in the form in which equal text has equal bytes.
pub fn text(typed: &str) -> Result<String, Infallible> {
    Ok(value::clean(typed))
}

/// The value of a filter. An empty one, such as a variable that was not set, would select everything.
pub fn filter(typed: &str) -> Result<String, &'static str> {
    Some(value::clean(typed)).filter(|text| !text.is_empty()).ok_or(EMPTY_FILTER)
}

/// The IANA name of a time zone, in its usual spelling.
pub fn time_zone(typed: &str) -> Result<String, String> {
    let name =
        Some(value::clean(typed)).filter(|name| !name.is_empty()).ok_or("write a name like Europe/Stockholm or UTC")?;
    Ok(andante_base::calendar::zone(&name)?.iana_name().unwrap_or(&name).to_owned())
}

/// A daily cap in micros. `none` removes it.
pub fn daily_cap(typed: &str) -> Result<u64, String> {
    if typed.trim().eq_ignore_ascii_case("none") { Ok(0) } else { money(typed) }
}

/// An amount of money, in micros.
pub fn money(typed: &str) -> Result<u64, String> {
    without_sign(typed)?;
    value::money(typed)
}

/// A path. Unlike clap's it may be empty: so are variables that somebody did not fill in, which count as unset.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// A directory on this machine.
pub fn directory() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(on_this_machine)
}

/// Storage would become a directory with a strange name, and the backup would seem to be safe.
fn on_this_machine(typed: PathBuf) -> Result<PathBuf, &'static str> {
    if typed.as_os_str().as_encoded_bytes().starts_with(b"s3://") {
        return Err(
            "a local directory is needed here. For S3-compatible storage, use `andante backup run` to make backups and \
             `andante backup fetch` to download one",
        );
    }
    Ok(typed)
}

/// The budget in micros.
pub fn budget_micros(typed: &str) -> Result<u64, String> {
    micros(typed, "--budget")
}

/// The price in micros.
pub fn price_micros(typed: &str) -> Result<u64, String> {
    micros(typed, "--price")
}

/// An amount is refused with the option that takes it.
fn micros(typed: &str, option: &str) -> Result<u64, String> {
    without_sign(typed)?;
    value::micros(typed).map_err(|why| match value::money(typed) {
        Ok(_) => format!("{why}. You can also write {option} {typed}"),
        Err(_) => why,
    })
}

/// Times may be offsets like `+2h`: an amount like `+50` is probably meant to be added.
fn without_sign(typed: &str) -> Result<(), String> {
    match value::clean(typed).strip_prefix('+') {
        Some(_) => Err(format!("{typed:?} can't be added to the current amount. Write the new total without a sign")),
        None => Ok(()),
    }
}

/// A length in milliseconds: their number, or like `90s` or `5m`.
pub fn milliseconds(typed: &str) -> Result<u64, String> {
    value::whole(typed).or_else(|why| time::duration(typed).map_err(|_| why))
}

/// A late window in milliseconds. `none` means 0. A small number without a unit is refused, because it probably means
/// days.
pub fn late_window(typed: &str) -> Result<u64, String> {
    match value::whole(typed) {
        _ if typed.trim().eq_ignore_ascii_case("none") => Ok(0),
        Ok(number @ 1..1_000) => Err(format!("{typed:?} has no unit. For {number} days, write {number}d")),
        Ok(window_ms) => Ok(window_ms),
        Err(_) => time::duration(typed).map_err(|why| format!("{typed:?}: {why}. A window looks like 7d or none")),
    }
}

/// A length in milliseconds from `MIN` to `MAX`.
pub fn milliseconds_within<const MIN: u64, const MAX: u64>(typed: &str) -> Result<u64, String> {
    match milliseconds(typed).map_err(|why| format!("{why}. A length of time looks like 90s, 10m or 2d"))? {
        length_ms if (MIN..=MAX).contains(&length_ms) => Ok(length_ms),
        length_ms => Err(format!("must be from {MIN} to {MAX} ms, but is {length_ms} ms")),
    }
}

/// The number of a node or a shard.
pub fn id<T: FromStr>(typed: &str) -> Result<T, String> {
    let no_number = |_| format!("{typed:?} is not a number. `andante cluster status` lists the nodes and shards");
    typed.trim().parse().map_err(no_number)
}

/// A small whole number.
pub fn count(typed: &str) -> Result<u32, String> {
    u32::try_from(value::whole(typed)?).map_err(|_| format!("{typed:?} is too large"))
}

/// The same, or `none` for 0.
pub fn count_or_none(typed: &str) -> Result<u32, String> {
    if typed.trim().eq_ignore_ascii_case("none") { Ok(0) } else { count(typed) }
}

/// A share such as `0.01` or `1 %`.
pub fn share(typed: &str) -> Result<f64, String> {
    match typed.trim_end().strip_suffix('%') {
        Some(percent) => value::decimal(percent.trim_end()).map(|percent| percent / 100.0),
        None => value::decimal(typed),
    }
}

/// The entries of an option for a list: separated by commas, or the option repeated, each once. `None`: it was not
/// given.
pub fn list(option: &str, typed: &[String]) -> Result<Option<Vec<String>>, Failure> {
    if typed.is_empty() {
        return Ok(None);
    }
    let mut seen = HashSet::new();
    let entries: Vec<String> =
        typed.iter().flat_map(|text| value::list(text)).filter(|entry| seen.insert(entry.clone())).collect();
    if entries.is_empty() {
        return Err(Failure::usage(format!("{option} is empty. Give one or more values, like a,b")));
    }
    Ok(Some(entries))
}

/// Names of campaigns, typed one after the other or as a list. None were given: `--for-...` may choose some.
pub fn names(typed: &[String]) -> Result<Vec<String>, Failure> {
    Ok(list("NAME", typed)?.unwrap_or_default())
}

/// The labels of an option for labels; `none` stands for no labels. `None`: it was not given.
pub fn labels(option: &str, typed: &[String]) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let Some(mut entries) = list(option, typed)? else { return Ok(None) };
    if let [only] = &entries[..]
        && only.eq_ignore_ascii_case("none")
    {
        entries.clear();
    }
    pairs(&entries).map(Some).map_err(|why| Failure::usage(format!("{option}: {why}")))
}

/// Entries like `key=value` as labels.
pub(crate) fn pairs(entries: &[String]) -> Result<BTreeMap<String, String>, String> {
    let mut labels = BTreeMap::new();
    let has_values = entries.iter().any(|entry| entry.contains('='));
    for entry in entries {
        let (key, value) = label(entry)?;
        // `note=this, that`: nobody means a label `that` without a value.
        if !entry.contains('=') && has_values {
            return Err(format!(
                "{entry:?} has no value. Write each label as KEY=VALUE. If a value contains a comma, use a JSON file"
            ));
        }
        if let Some((key, value)) = entry.split_once(':').filter(|_| !entry.contains('=')) {
            return Err(format!("{entry:?} has no value: write {}={}", key.trim(), value.trim()));
        }
        if let Some(other) = labels.insert(key.clone(), value.clone()).filter(|other| *other != value) {
            return Err(format!("{key} is given twice, as {other:?} and {value:?}"));
        }
    }
    Ok(labels)
}

/// A label, `key=value` or a key alone.
pub(crate) fn label(typed: &str) -> Result<(String, String), String> {
    let (key, value) = typed.split_once('=').unwrap_or((typed, ""));
    match value::clean(key) {
        key if key.is_empty() => Err(format!("{typed:?} has no key: expected KEY=VALUE, like genre=folk")),
        key => Ok((key, value::clean(value))),
    }
}

/// A label to filter by: `key` or `key=value`, without spaces around either.
///
/// # Errors
/// It is empty, or there are several: no campaign would have them as one.
pub fn label_filter(typed: &str) -> Result<String, String> {
    // A value may hold a comma.
    if let Some((first, others)) = typed.split_once([',', ';'])
        && (!first.contains('=') || others.contains('='))
    {
        return Err(format!("{typed:?} contains several labels. Give only one, like {}", value::clean(first)));
    }
    if typed.trim().is_empty() {
        return Err(EMPTY_FILTER.into());
    }
    let (key, value) = label(typed)?;
    Ok(if typed.contains('=') { format!("{key}={value}") } else { key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_is_not_taken_for_a_directory() {
        assert_eq!(on_this_machine("backups/s3".into()), Ok("backups/s3".into()));
        assert!(on_this_machine("s3://music/andante".into()).is_err());
    }

    #[test]
    fn lists_are_split_alike_however_they_are_typed() {
        let table: &[(&[&str], &[&str])] = &[
            (&["a,b"], &["a", "b"]),
            (&["a, b"], &["a", "b"]),
            (&["a", "b"], &["a", "b"]),
            (&["a,b", "c"], &["a", "b", "c"]),
            (&[" a ,, b, "], &["a", "b"]),
            (&["a;b"], &["a", "b"]),
            (&["a\nb\n"], &["a", "b"]),
            (&["a,b,a"], &["a", "b"]),
            (&["\u{a0}a\u{a0}"], &["a"]),
            (&["Cafe\u{301}"], &["Caf\u{e9}"]),
            (&["spotify:track:x,spotify:track:y"], &["spotify:track:x", "spotify:track:y"]),
        ];
        for (typed, expected) in table {
            let typed: Vec<String> = typed.iter().map(|text| (*text).to_owned()).collect();
            let entries = list("--track", &typed).unwrap().expect("it was given");
            assert_eq!(entries, *expected, "{typed:?}");
        }
        assert_eq!(list("--track", &[]).unwrap(), None);
        let error = list("--track", &[" ,".to_owned()]).unwrap_err().to_string();
        assert_eq!(error, "--track is empty. Give one or more values, like a,b");
    }

    #[test]
    fn labels_are_read_or_refused_with_the_cause() {
        let of = |typed: &[&str]| {
            let typed: Vec<String> = typed.iter().map(|text| (*text).to_owned()).collect();
            labels("--tag", &typed).map_err(|error| error.to_string()).map(|labels| {
                let labels = labels.expect("they were given").into_iter();
                labels.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
            })
        };
        let table: &[(&[&str], &str)] = &[
            (&["genre=folk,lang=sv"], "genre=folk lang=sv"),
            (&["genre=folk", "lang=sv"], "genre=folk lang=sv"),
            (&["genre = folk"], "genre=folk"),
            (&["promo"], "promo="),
            (&["promo,test"], "promo= test="),
            (&["promo="], "promo="),
            (&["a=b=c"], "a=b=c"),
            (&["a=1", "a=1"], "a=1"),
            (&["none"], ""),
            (&["isrc:id=4"], "isrc:id=4"),
        ];
        for (typed, expected) in table {
            assert_eq!(of(typed).as_deref(), Ok(*expected), "{typed:?}");
        }
        let wrong: &[(&[&str], &str)] = &[
            (&["note=this, that"], "\"that\" has no value"),
            (&["a=1", "a=2"], "a is given twice"),
            (&["=folk"], "has no key"),
            (&["genre: folk"], "write genre=folk"),
        ];
        for (typed, expected) in wrong {
            let error = of(typed).unwrap_err();
            assert!(error.starts_with("--tag: ") && error.contains(expected), "{typed:?}: {error}");
        }
        assert_eq!(label_filter(" genre = folk "), Ok("genre=folk".to_owned()));
        assert_eq!(label_filter("genre"), Ok("genre".to_owned()));
        assert_eq!(label_filter(" "), Err(EMPTY_FILTER.to_owned()));
        assert_eq!(label_filter("note=this, that"), Ok("note=this, that".to_owned()));
        for typed in ["genre=folk,lang=sv", "genre; lang"] {
            let error = label_filter(typed).unwrap_err();
            assert!(error.contains("contains several labels. Give only one, like genre"), "{error}");
        }
    }

    #[test]
    fn micros_are_told_from_amounts() {
        assert_eq!((budget_micros("5000000"), budget_micros("5000000.0")), (Ok(5_000_000), Ok(5_000_000)));
        let error = budget_micros("5.00").unwrap_err();
        assert_eq!(
            error,
            "5.00 looks like an amount of money. In micros it is 5000000. You can also write --budget 5.00"
        );
        assert!(price_micros("0,02").unwrap_err().ends_with("it is 20000. You can also write --price 0,02"));
    }

    #[test]
    fn lengths_may_have_their_unit() {
        for (typed, expected) in [("30000", 30_000), ("30s", 30_000), ("45m", 2_700_000), ("1h 30m", 5_400_000)] {
            assert_eq!(milliseconds(typed), Ok(expected), "{typed}");
        }
        assert!(milliseconds("soon").is_err() && milliseconds("-5").is_err());
        assert_eq!(milliseconds_within::<100, 60_000>("1s"), Ok(1_000));
        assert_eq!(
            milliseconds_within::<100, 60_000>("2m").unwrap_err(),
            "must be from 100 to 60000 ms, but is 120000 ms"
        );
    }

    #[test]
    fn a_late_window_never_takes_days_for_milliseconds() {
        for (typed, expected) in
            [("7d", 604_800_000), ("2 days", 172_800_000), ("60000", 60_000), ("None", 0), ("0", 0)]
        {
            assert_eq!(late_window(typed), Ok(expected), "{typed}");
        }
        for (typed, expected) in [("7", "For 7 days, write 7d"), ("1mo", "write days"), ("-1d", "negative")] {
            assert!(late_window(typed).unwrap_err().contains(expected), "{typed}");
        }
    }

    #[test]
    fn nodes_and_shards_have_numbers() {
        assert_eq!((id::<u64>(" 3 "), id::<u32>("0")), (Ok(3), Ok(0)));
        for typed in ["directory", "127.0.0.1:7402", "-1", ""] {
            assert!(id::<u32>(typed).unwrap_err().contains("is not a number. `andante cluster status`"), "{typed}");
        }
    }
}
