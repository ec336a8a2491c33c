//! Replays the logs in `tests/logs`, which released programs have recorded. Replicas of different versions apply the
//! same log during an upgrade, so every later version must give the same replies and digests.
//!
//! If one of these tests fails, undo the change to the book. Never record the log of a released level again.

mod limits;
mod random;
mod recorder;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{Read, Write},
    path::{Path, PathBuf},
};

use andante_campaign::{
    book::Book,
    proto::{
        Command, GrantStatus, OutcomeStatus, Refusal, Reply, command::Kind, feed_command::Action, owner_command,
        restore,
    },
};
use andante_machine::Record;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use prost::Message;

/// A file of `tests/logs` is this message, compressed with gzip.
#[derive(Message)]
struct Log {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<Step>,
}

/// An encoded command, its encoded reply, and the digest of the book afterwards.
#[derive(Message)]
struct Step {
    #[prost(bytes, tag = "1")]
    command: Vec<u8>,
    #[prost(bytes, tag = "2")]
    reply: Vec<u8>,
    #[prost(fixed64, tag = "3")]
    digest: u64,
}

impl Step {
    fn command(&self) -> Command {
        Command::decode(&self.command[..]).unwrap()
    }

    fn reply(&self) -> Reply {
        Reply::decode(&self.reply[..]).unwrap()
    }
}

/// Only the wording of a refusal may change between versions.
fn without_wording(mut reply: Reply) -> Reply {
    reply.detail.clear();
    reply.not_created.iter_mut().for_each(|refused| refused.detail.clear());
    reply
}

fn recorded_logs() -> BTreeMap<PathBuf, Log> {
    let list = |folder: PathBuf| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| {
        let mut bytes = Vec::new();
        GzDecoder::new(File::open(&path).unwrap()).read_to_end(&mut bytes).unwrap();
        (path, Log::decode(&bytes[..]).unwrap())
    };
    list(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/logs")).flat_map(list).map(read).collect()
}

/// Applies a log to an empty book, which restarts from its stored records now and then.
fn replay(log: &Log, name: &str) {
    let mut book = Book::new();
    let mut store = BTreeMap::new();
    for (at, step) in log.steps.iter().enumerate() {
        let command = step.command();
        let reply = without_wording(book.apply(&command));
        assert_eq!(reply, step.reply(), "{name}: the reply of step {at} has changed: {command:?}");
        assert_eq!(book.digest(), step.digest, "{name}: the digest after step {at} has changed: {command:?}");
        book.pack();
        for change in book.take_changes() {
            match change.value {
                Some(value) => store.insert(change.key, value),
                None => store.remove(&change.key),
            };
        }
        if at % 37 == 0 {
            book = Book::restore(store.clone().into_iter().map(|(key, value)| Record { key, value })).unwrap();
            assert_eq!(book.digest(), step.digest, "{name}: the stored records lack a change before step {at}");
        }
    }
}

#[test]
fn recorded_logs_give_the_same_replies_and_digests() {
    for (path, log) in recorded_logs() {
        replay(&log, &path.display().to_string());
    }
}

/// The match is exhaustive, so that the author of a new command sees this list.
fn name_of(command: &Command) -> &'static str {
    let Some(kind) = &command.kind else { return "unknown" };
    match kind {
        Kind::Create(_) => "create",
        Kind::Update(_) => "update",
        Kind::SetState(_) => "set state",
        Kind::Tick(_) => "tick",
        Kind::Settle(_) => "settle",
        Kind::CloseExpired(_) => "close",
        Kind::SetShardTime(_) => "set time",
        Kind::Delete(_) => "delete",
        Kind::CreateMany(_) => "create many",
        Kind::Recall(_) => "recall",
        Kind::Fence(_) => "fence",
        Kind::Register(_) => "register",
        Kind::SetRestrictions(_) => "set restrictions",
        Kind::FenceOptIn(_) => "fence opt-in",
        Kind::SetOptInParts(_) => "set opt-in parts",
        Kind::Reverse(_) => "reverse",
        Kind::Adjust(_) => "adjust",
        Kind::Account(_) => "account",
        Kind::Notice(_) => "notice",
        Kind::Restore(restore) => match restore.step {
            Some(restore::Step::Begin(_)) => "begin restore",
            Some(restore::Step::Campaigns(_)) => "restore campaigns",
            Some(restore::Step::Finish(_)) => "finish restore",
            None => "unknown",
        },
        Kind::Owner(owner) => match owner.command {
            Some(owner_command::Command::Create(_)) => "owner creates",
            Some(owner_command::Command::Update(_)) => "owner updates",
            Some(owner_command::Command::SetState(_)) => "owner sets state",
            Some(owner_command::Command::Delete(_)) => "owner deletes",
            None => "unknown",
        },
        Kind::Feed(feed) => match feed.action {
            Some(Action::Create(_)) => "create reader",
            Some(Action::Delete(_)) => "delete reader",
            Some(Action::Acknowledge(_)) => "acknowledge",
            Some(Action::Reserve(_)) => "reserve batch",
            Some(Action::LimitBytes(_)) => "limit feed",
            Some(Action::MarkExported(_)) => "mark exported",
            Some(Action::OmitListeners(_)) => "omit listeners",
            None => "unknown",
        },
    }
}

#[test]
fn recorded_logs_have_every_released_command_and_answer() {
    /// The names of [`name_of`], without those of commands that are not released yet.
    const RELEASED_COMMANDS: usize = 33;
    let mut applied = BTreeSet::new();
    let mut refusals = BTreeSet::new();
    let mut outcomes = BTreeSet::new();
    let mut grants = BTreeSet::new();
    for step in recorded_logs().values().flat_map(|log| &log.steps) {
        let reply = step.reply();
        if reply.refusal() == Refusal::Unspecified {
            applied.insert(name_of(&step.command()));
        }
        refusals.insert(reply.refusal);
        outcomes.extend(reply.outcomes);
        grants.extend(reply.grants.iter().map(|grant| grant.status));
    }
    assert_eq!(applied.len(), RELEASED_COMMANDS, "{applied:?}");
    assert_eq!(outcomes, (1..=OutcomeStatus::Reversed as i32).collect());
    assert_eq!(grants, (1..=GrantStatus::Invalid as i32).collect());
    // Nobody knows two names with the same hash.
    let possible = (0..=Refusal::Fenced as i32).filter(|refusal| *refusal != Refusal::NameCollision as i32);
    assert_eq!(refusals, possible.collect());
}

/// Also records the logs of a new level, if `ANDANTE_RECORD_LOGS` names a folder that does not exist yet.
#[test]
fn new_logs_keep_the_invariants_and_give_the_same_results_after_restarts() {
    let weeks = random::weeks(1);
    let logs = [
        ("upgraded", random::upgraded(2)),
        ("restored", random::restored(3, &weeks.book)),
        ("limits", limits::reached()),
        ("weeks", weeks),
    ];
    let folder = std::env::var_os("ANDANTE_RECORD_LOGS").map(PathBuf::from);
    folder.iter().for_each(|folder| fs::create_dir(folder).expect("the folder is new"));
    for (name, recorder) in logs {
        replay(&recorder.log, name);
        if let Some(folder) = &folder {
            let mut file =
                GzEncoder::new(File::create(folder.join(format!("{name}.gz"))).unwrap(), Compression::best());
            file.write_all(&recorder.log.encode_to_vec()).unwrap();
            file.finish().unwrap();
        }
    }
}
