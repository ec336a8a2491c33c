//! Writes a known list of plays with random formats, titles, cuts, rotations and kills, and compares what bills with that list.
//! `PROPTEST_CASES=5000` makes a long run of it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use andante_api::json::token_to_text;
use andante_file_store::Target;
use proptest::{prelude::*, sample::Index};

use super::{
    tests::{commit, run},
    *,
};
use crate::{MappingOptions, Tally};

const BILLS_FROM_MS: u64 = 30_000;
const TITLES: [&str; 8] =
    ["Tides", "", "12\" Mix", "\"Tides\" (Live)", "sun, sea; sand", "Token", "Åsa \\ 🎤", "one\na,b,c,d,e\ntwo"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Format {
    Json,
    /// A table with this separator and this line end, quoted by the standard.
    Table(char, &'static str),
}

/// The modes of `logrotate`.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Rotation {
    Rename,
    Copy,
    CopyAndTruncate,
    /// The same under a writer that keeps its offset.
    CopyAndLeaveZeros,
}

#[derive(Debug, Clone)]
enum Step {
    /// The writer has these plays, each with whether it is long and with its title.
    Play(Vec<(bool, &'static str)>),
    /// It writes some of what it has.
    Write(Index),
    NewHeader,
    Rotate(Rotation),
    /// The latest rotated file is compressed, with gzip or else with Zstandard.
    Compress(bool),
    /// `ingest` runs, and says whether the files have been idle. It may be killed before some batch is committed.
    Ingest(bool, Option<Index>),
}

fn step() -> impl Strategy<Value = Step> {
    use Rotation::*;
    prop_oneof![
        4 => prop::collection::vec((any::<bool>(), prop::sample::select(&TITLES[..])), 1..50).prop_map(Step::Play),
        4 => any::<Index>().prop_map(Step::Write),
        1 => Just(Step::NewHeader),
        2 => prop::sample::select(vec![Rename, Copy, CopyAndTruncate, CopyAndLeaveZeros]).prop_map(Step::Rotate),
        2 => any::<bool>().prop_map(Step::Compress),
        5 => (any::<bool>(), prop::option::weighted(0.15, any::<Index>())).prop_map(|(idle, kill)| Step::Ingest(idle, kill)),
    ]
}

struct World {
    folder: tempfile::TempDir,
    format: Format,
    /// Whether the token is in the first column and the length in the last, or the other way round.
    is_token_first: bool,
    /// Whether each play is long enough to bill.
    plays: Vec<bool>,
    unwritten: Vec<u8>,
    /// The writer's offset, and the second of its latest write.
    offset: u64,
    second: u64,
    rotations: u32,
    /// Whether each token has billed or was released, and how many last reports it has had.
    ledger: BTreeMap<Vec<u8>, (bool, u32)>,
    /// Whether `ingest` may have had to repeat rows, or has seen half a row in an idle file.
    may_repeat: bool,
    may_reject: bool,
}

fn token(number: usize) -> Vec<u8> {
    [&[3; 56][..], &(number as u64).to_le_bytes()].concat()
}

impl World {
    fn path(&self, ending: &str) -> PathBuf {
        self.folder.path().join(format!("log/plays.log{ending}"))
    }

    fn line(&mut self, token: &str, title: &str, length: &str) {
        let quoted = |quote: &str| format!("\"{}\"", title.replace('"', quote));
        let (separator, end, title) = match self.format {
            Format::Json => {
                let row = format!(
                    "{{\"token\": \"{token}\", \"title\": {}, \"stream_ms\": {length}}}\n",
                    serde_json::json!(title)
                );
                return self.unwritten.extend(row.bytes());
            }
            Format::Table(separator, end) if title.contains([separator, '"', '\n']) => (separator, end, quoted("\"\"")),
            Format::Table(separator, end) => (separator, end, title.to_owned()),
        };
        let [first, last] = if self.is_token_first { [token, length] } else { [length, token] };
        self.unwritten.extend(format!("{first}{separator}{title}{separator}{last}{end}").bytes());
    }

    fn header(&mut self) {
        if self.format != Format::Json {
            self.line("token", "title", "stream_ms");
        }
    }

    /// File systems keep coarse times, so each change gets a second of its own.
    fn touch(&mut self, path: &Path) {
        self.second += 1;
        File::open(path)
            .and_then(|file| file.set_modified(UNIX_EPOCH + Duration::from_secs(self.second)))
            .expect("sets");
    }

    fn write(&mut self, count: usize) {
        let bytes: Vec<u8> = self.unwritten.drain(..count).collect();
        let path = self.path("");
        let file = File::options().create(true).write(true).truncate(false).open(&path).expect("opens");
        file.write_all_at(&bytes, self.offset).expect("writes");
        self.offset += count as u64;
        self.touch(&path);
    }

    fn rotate(&mut self, rotation: Rotation) {
        self.write(self.unwritten.len());
        self.rotations += 1;
        let live = self.path("");
        let rotated = self.path(&format!(".{}", self.rotations));
        if rotation == Rotation::Rename {
            fs::rename(live, rotated).expect("renames");
            self.offset = 0;
            return self.header();
        }
        fs::copy(&live, &rotated).expect("copies");
        self.touch(&rotated);
        if rotation != Rotation::Copy {
            File::create(&live).expect("truncates");
            self.touch(&live);
            self.offset = if rotation == Rotation::CopyAndTruncate { 0 } else { self.offset };
            self.header();
        }
    }

    fn compress(&mut self, is_gzip: bool) {
        let plain = self.path(&format!(".{}", self.rotations));
        let (Ok(bytes), Ok(modified)) = (fs::read(&plain), plain.metadata().and_then(|file| file.modified())) else {
            return;
        };
        let mut file = File::create(plain.with_added_extension(if is_gzip { "gz" } else { "zst" })).expect("creates");
        if is_gzip {
            flate2::write::GzEncoder::new(&mut file, flate2::Compression::fast()).write_all(&bytes).expect("writes");
        } else {
            zstd::stream::copy_encode(&bytes[..], &mut file, 1).expect("writes");
        }
        file.set_modified(modified).and_then(|()| fs::remove_file(plain)).expect("replaces");
    }

    fn ingest(&mut self, is_idle: bool, kill: Option<Index>) {
        let state = self.folder.path().join("state");
        let complete_after = if is_idle { Duration::ZERO } else { Duration::MAX };
        let mapping = MappingOptions { every_row: Some("last-stream".into()), ..MappingOptions::default() };
        let options = ScanOptions { complete_after, ..ScanOptions::default() };
        let ran = run(Target::Directory(self.folder.path().join("log")), &state, options, &mapping);
        let is_cut = is_idle && !self.unwritten.is_empty();
        self.may_reject |= is_cut;
        self.may_repeat |= kill.is_some() || is_cut;
        let committed = kill.map_or(usize::MAX, |kill| kill.index(ran.batches.len() + 1));
        for (at, batch) in ran.batches.into_iter().enumerate() {
            let rejects = batch.counts.of(Tally::Bad) + batch.counts.bad_files;
            assert!(rejects == 0 || self.may_reject, "{:?}", batch.rejects);
            for (_, event) in batch.ongoing.iter().chain(&batch.last).filter(|(_, event)| event.token.len() == 64) {
                let is_long = event.stream_ms >= BILLS_FROM_MS;
                if is_long || event.last {
                    self.ledger.entry(event.token.clone()).or_insert((is_long, 0)).1 += u32::from(event.last);
                }
            }
            if at < committed {
                commit(&state, batch);
            }
        }
    }
}

fn check(format: Format, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("log")).expect("creates");
    let (plays, unwritten, ledger) = Default::default();
    let may_repeat = false;
    let may_reject = false;
    let mut world = World {
        folder,
        format,
        is_token_first: true,
        plays,
        unwritten,
        offset: 0,
        second: 0,
        rotations: 0,
        ledger,
        may_repeat,
        may_reject,
    };
    world.header();
    for step in steps {
        match step {
            Step::Play(plays) => {
                for (is_long, title) in plays {
                    world.line(
                        &token_to_text(&token(world.plays.len())),
                        title,
                        if is_long { "187000" } else { "4000" },
                    );
                    world.plays.push(is_long);
                }
            }
            Step::Write(count) => world.write(count.index(world.unwritten.len() + 1)),
            Step::NewHeader => {
                world.is_token_first = !world.is_token_first;
                world.header();
            }
            Step::Rotate(rotation) => world.rotate(rotation),
            Step::Compress(is_gzip) => world.compress(is_gzip),
            Step::Ingest(is_idle, kill) => world.ingest(is_idle, kill),
        }
    }
    world.write(world.unwritten.len());
    world.ingest(true, None);
    let billed: Vec<_> =
        (0..world.plays.len()).map(|number| world.ledger.get(&token(number)).map(|entry| entry.0)).collect();
    prop_assert_eq!(billed, world.plays.iter().copied().map(Some).collect::<Vec<_>>());
    prop_assert_eq!(world.ledger.len(), world.plays.len());
    prop_assert!(world.may_repeat || world.ledger.values().all(|(_, reports)| *reports == 1), "a play was read twice");
    Ok(())
}

#[test]
fn copies_of_a_short_log_repeat_no_play() -> Result<(), TestCaseError> {
    let look = || Step::Ingest(false, None);
    let copy = || Step::Rotate(Rotation::Copy);
    let play = |count| Step::Play(vec![(true, "Tides"); count]);
    // The copy is longer than an opening, and is read before the file that it continues.
    check(Format::Json, vec![play(1), copy(), look(), play(40), copy(), play(1)])?;
    // The file is touched again and again, but gets no new rows.
    check(Format::Json, vec![play(1), copy(), look(), copy(), look(), copy(), look()])
}

proptest! {
    #[test]
    fn the_ledger_equals_the_list_of_plays(
        format in prop::sample::select(vec![
            Format::Json, Format::Table(',', "\n"), Format::Table(';', "\r\n"), Format::Table('\t', "\n"),
        ]),
        steps in prop::collection::vec(step(), 1..25),
    ) {
        check(format, steps)?;
    }
}
