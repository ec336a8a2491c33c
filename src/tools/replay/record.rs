//! The record of sent and acknowledged events, in a file that survives crashes of the replay.
//!
//! The file consists of lines of text. Each is appended with one write before the replay continues:
//! - `andante-record 1`
//! - `campaign INDEX NAME PRICE_MICROS`
//! - `sent INDEX KIND TOKEN`: before the first attempt
//! - `done INDEX KIND RESULT TOKEN`: after the last one

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io::{BufRead, BufReader, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use anyhow::{Context, anyhow, bail};

use crate::{
    replay::campaigns::Planned,
    verify::{Event, EventResult, MIN_STREAM_MS, Tally},
};
use andante_api::v1::OutcomeKind;

const HEADER: &str = "andante-record 1";

/// A record read from its file.
#[derive(Debug, Default)]
pub struct Record {
    /// One per campaign.
    pub tallies: Vec<Tally>,
    /// Tokens with an acknowledged billable stream.
    pub counted: Vec<Vec<u8>>,
}

/// Appends to a record. Threads may share a writer, because the system appends each line atomically.
pub(super) struct Writer {
    file: File,
}

impl Writer {
    /// Starts a record. Replaces an existing file.
    pub(super) fn create(path: &Path, planned: &[Planned]) -> anyhow::Result<Self> {
        let mut text = format!("{HEADER}\n");
        for (i, campaign) in planned.iter().enumerate() {
            text += &format!("campaign {i} {} {}\n", campaign.name, campaign.price_micros);
        }
        // Whoever has a token can report its play.
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path).and_then(|mut file| {
            file.set_len(0)?;
            file.write_all(text.as_bytes())?;
            Ok(file)
        });
        Ok(Writer { file: file.with_context(|| format!("cannot write the --record file {}", path.display()))? })
    }

    pub(super) fn sent(&self, campaign: usize, kind: OutcomeKind, token: &[u8]) -> std::io::Result<()> {
        (&self.file).write_all(format!("sent {campaign} {} {}\n", kind_name(kind), hex(token)).as_bytes())
    }

    pub(super) fn done(
        &self,
        campaign: usize,
        kind: OutcomeKind,
        result: EventResult,
        token: &[u8],
    ) -> std::io::Result<()> {
        let result = match result {
            EventResult::Counted => "counted",
            EventResult::Unknown => "unknown",
            EventResult::RecordedLate | EventResult::TooLate | EventResult::NotApplied | EventResult::Wrong(_) => {
                "not-counted"
            }
        };
        (&self.file).write_all(format!("done {campaign} {} {result} {}\n", kind_name(kind), hex(token)).as_bytes())
    }
}

impl Record {
    /// Reads a record. Events without a result count as unknown. An incomplete last line is ignored.
    ///
    /// # Errors
    /// The file cannot be read or is not a record.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot read the --verify file {}", path.display()))?;
        let mut record = Record::default();
        let mut open: BTreeMap<(String, &'static str), usize> = BTreeMap::new();
        let mut tokens = BTreeSet::new();
        let mut input = BufReader::new(file);
        let mut line = String::new();
        for number in 1.. {
            line.clear();
            if input.read_line(&mut line)? == 0 || !line.ends_with('\n') {
                break;
            }
            let bad = || anyhow!("{}, line {number}: `{}` is not a valid record line", path.display(), line.trim_end());
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            match fields.as_slice() {
                ["andante-record", "1"] if number == 1 => {}
                _ if number == 1 => bail!("{} was not written by `andante replay --record`", path.display()),
                ["campaign", index, name, price] => {
                    if index.parse() != Ok(record.tallies.len()) {
                        return Err(bad());
                    }
                    record.tallies.push(Tally::new(name, price.parse().map_err(|_| bad())?));
                }
                ["sent", index, kind, token] => {
                    let index: usize = index.parse().ok().filter(|i| *i < record.tallies.len()).ok_or_else(bad)?;
                    let kind = event_of(kind).ok_or_else(bad)?.1;
                    if kind != "not-used" && tokens.insert((*token).to_owned()) {
                        record.tallies[index].placed += 1;
                    }
                    open.insert(((*token).to_owned(), kind), index);
                }
                ["done", index, kind, result, token] => {
                    let index: usize = index.parse().ok().filter(|i| *i < record.tallies.len()).ok_or_else(bad)?;
                    let (event, kind) = event_of(kind).ok_or_else(bad)?;
                    let result = match *result {
                        "counted" => EventResult::Counted,
                        "unknown" => EventResult::Unknown,
                        "not-counted" => EventResult::NotApplied,
                        _ => return Err(bad()),
                    };
                    open.remove(&((*token).to_owned(), kind));
                    record.tallies[index].add(event, result);
                    if event.kind == OutcomeKind::Stream && result == EventResult::Counted {
                        record.counted.push(unhex(token).ok_or_else(bad)?);
                    }
                }
                _ => return Err(bad()),
            }
        }
        for ((_, kind), index) in open {
            let (event, _) = event_of(kind).expect("the keys are names of kinds");
            record.tallies[index].add(event, EventResult::Unknown);
        }
        Ok(record)
    }
}

/// The kinds a replay reports.
fn kind_name(kind: OutcomeKind) -> &'static str {
    match kind {
        OutcomeKind::Impression => "impression",
        OutcomeKind::Save => "save",
        OutcomeKind::NotUsed => "not-used",
        _ => "stream",
    }
}

fn event_of(name: &str) -> Option<(Event, &'static str)> {
    match name {
        "impression" => Some((Event::of(OutcomeKind::Impression), "impression")),
        "save" => Some((Event::of(OutcomeKind::Save), "save")),
        "not-used" => Some((Event::of(OutcomeKind::NotUsed), "not-used")),
        "stream" => Some((Event::stream(MIN_STREAM_MS), "stream")),
        _ => None,
    }
}

fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    bytes.iter().flat_map(|b| [DIGITS[usize::from(b >> 4)], DIGITS[usize::from(b & 15)]]).map(char::from).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text.chars().map(|c| c.to_digit(16).map(|d| d as u8)).collect::<Option<_>>()?;
    digits.chunks(2).map(|pair| Some(pair[0] << 4 | pair.get(1)?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::Count;

    fn planned() -> Vec<Planned> {
        vec![Planned { name: "a".into(), track: "t".into(), price_micros: 7 }]
    }

    #[test]
    fn a_record_reads_back_and_events_without_a_result_are_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r");
        let mut writer = Writer::create(&path, &planned()).unwrap();
        for token in [[1, 0xab], [2, 0xcd]] {
            writer.sent(0, OutcomeKind::Stream, &token).unwrap();
            writer.sent(0, OutcomeKind::Impression, &token).unwrap();
        }
        writer.done(0, OutcomeKind::Stream, EventResult::Counted, &[1, 0xab]).unwrap();
        writer.done(0, OutcomeKind::Impression, EventResult::NotApplied, &[1, 0xab]).unwrap();
        writer.file.write_all(b"done 0 stream coun").unwrap();

        let record = Record::read(&path).unwrap();
        assert_eq!(record.counted, [vec![1, 0xab]]);
        let tally = &record.tallies[0];
        assert_eq!((tally.price_micros, tally.placed), (7, 2));
        assert_eq!(tally.billed, Count { acked: 1, unknown: 1 });
        assert_eq!(tally.impressions, Count { acked: 0, unknown: 1 });
    }

    #[test]
    fn other_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r");
        for text in ["hello\n", "andante-record 1\nsent 0 stream 00\n", "andante-record 1\ncampaign 0 a x\n"] {
            std::fs::write(&path, text).unwrap();
            assert!(Record::read(&path).is_err(), "{text}");
        }
    }
}
