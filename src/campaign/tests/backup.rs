//! Backs up books and restores their campaigns into other books.

use andante_campaign::{
    backup::{self, LedgersDigest},
    book::{Book, EntryForm, ShardBackup},
    proto::{
        CampaignBackup, CloseExpired, Command, GrantStatus, Holder, Outcome, OutcomeStatus, Refusal, Reply, Request,
        Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, Settle, command, restore::Step,
    },
};
use proptest::prelude::*;
use prost::Message as _;

use crate::{
    model::Model,
    ops::{Maker, Op, ops},
};

const CASES: u32 = 150;
const COMMANDS_MAX: usize = 60;

fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    ProptestConfig { cases: default.cases.max(CASES), failure_persistence: None, ..default }
}

fn step(book: &mut Book, backup_id: u8, step: Step) -> Reply {
    let restore = Restore { backup_id: vec![backup_id; 16], step: Some(step) };
    let reply = book.apply(&Command { kind: Some(command::Kind::Restore(restore)) });
    book.check().unwrap();
    reply
}

fn begin(next_incarnation: u32) -> Step {
    Step::Begin(RestoreBegin { next_incarnation, ..RestoreBegin::default() })
}

fn campaigns(campaigns: &[CampaignBackup]) -> Step {
    Step::Campaigns(RestoreCampaigns { campaigns: campaigns.to_vec(), ..RestoreCampaigns::default() })
}

fn finish(book: &Book) -> Step {
    let digest = digest(book).to_bytes().to_vec();
    Step::Finish(RestoreFinish { campaigns: book.len() as u64, digest, now_ms: 0 })
}

fn backups(book: &Book) -> Vec<CampaignBackup> {
    book.back_up().campaigns(EntryForm::WithoutTokens).collect()
}

fn digest(book: &Book) -> LedgersDigest {
    backups(book).iter().map(|backup| LedgersDigest::of(&backup.encode_to_vec())).sum()
}

fn money(book: &Book) -> [u64; 3] {
    let each = book.campaigns().map(|c| &c.ledger);
    each.fold([0; 3], |[budget, settled, open], ledger| {
        let open = open + ledger.open_micros();
        [budget + ledger.budget_micros(), settled + ledger.settled_micros(), open]
    })
}

fn book_after(ops: &[Op]) -> (Book, Vec<Command>) {
    let mut book = Book::new();
    let mut maker = Maker::default();
    let mut model = Model::default();
    let commands = ops.iter().map(|op| {
        let command = maker.make(op, &model);
        model.apply(&command);
        book.apply(&command);
        command
    });
    let commands = commands.collect();
    (book, commands)
}

/// Every token of an open allowance, as an outcome that would bill it.
fn old_tokens(book: &Book) -> Vec<Outcome> {
    let open = book.campaigns().flat_map(|state| state.open.values().map(move |allowance| (state, allowance)));
    let outcome = |(state, allowance): (&andante_campaign::book::CampaignState, &std::sync::Arc<_>)| {
        let allowance: &andante_campaign::allowance::Allowance = allowance;
        Outcome {
            campaign: state.key,
            incarnation: state.incarnation,
            number: allowance.number,
            sequence: 0,
            kind: state.spec.billable,
            stream_ms: u64::MAX,
            ..Outcome::default()
        }
    };
    open.map(outcome).collect()
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn ledgers_stay_the_same_in_however_many_shards(ops in ops(COMMANDS_MAX), shards in 1..4_usize, again in any::<bool>()) {
        let (old, commands) = book_after(&ops);
        let ShardBackup { next_incarnation, .. } = old.back_up();
        let mut books: Vec<Book> = (0..shards).map(|_| Book::new()).collect();
        for (i, book) in books.iter_mut().enumerate() {
            let mine: Vec<_> = backups(&old)
                .into_iter()
                .filter(|backup| backup.campaign.as_ref().unwrap().key as usize % shards == i)
                .collect();
            step(book, 1, begin(next_incarnation));
            for _ in 0..=usize::from(again) {
                prop_assert_eq!(step(book, 1, campaigns(&mine)), Reply::default());
            }
            // No other command has an effect during the restore.
            let closed = (digest(book), book.shard_time_ms());
            for command in &commands {
                let reply = book.apply(command);
                let untouched = |grant: &andante_campaign::proto::GrantReply| grant.status() == GrantStatus::NotEligible;
                prop_assert!(reply.grants.iter().all(untouched));
            }
            prop_assert_eq!((digest(book), book.shard_time_ms()), closed);
            prop_assert_eq!(book.next_maintenance_due_ms(0, 0, 0), None);
            let finish = finish(book);
            prop_assert_eq!(step(book, 1, finish.clone()), Reply::default());
            prop_assert!(step(book, 1, finish).repeated);
            prop_assert_eq!(Book::restore(book.snapshot()).unwrap().digest(), book.digest());
        }
        prop_assert_eq!(books.iter().map(digest).sum::<LedgersDigest>(), digest(&old));
        let sums = books.iter().map(money).fold([0; 3], |a, b| [a[0] + b[0], a[1] + b[1], a[2] + b[2]]);
        prop_assert_eq!(sums, money(&old));

        // No holder continues an old allowance, whatever its ids are.
        let held = |book: &Book| book.campaigns().any(|c| c.open.values().any(|open| open.holder != Holder::default()));
        prop_assert!(!books.iter().any(held));

        // No token of the old book bills, even if its key were known. A closing frees the reserved money.
        for book in &mut books {
            let settle = Settle { outcomes: old_tokens(&old), ..Settle::default() };
            for status in book.apply(&Command { kind: Some(command::Kind::Settle(settle)) }).outcomes {
                let status = OutcomeStatus::try_from(status).unwrap();
                prop_assert!([OutcomeStatus::InvalidToken, OutcomeStatus::UnknownCampaign].contains(&status), "{status:?}");
            }
            let close = CloseExpired { now_ms: u64::MAX, purge_after_ms: u64::MAX, ..Default::default() };
            book.apply(&Command { kind: Some(command::Kind::CloseExpired(close)) });
            book.check().unwrap();
            prop_assert_eq!(money(book)[2], 0);
        }
    }

    /// A damaged campaign is refused or keeps every invariant, whatever comes after it: never a panic.
    #[test]
    fn damaged_campaigns_never_break_a_book(ops in ops(COMMANDS_MAX), which in any::<usize>(), bit in any::<usize>()) {
        let (old, commands) = book_after(&ops);
        let mut all: Vec<Vec<u8>> = backups(&old).iter().map(|backup| backup.encode_to_vec()).collect();
        if all.is_empty() {
            return Ok(());
        }
        let at = which % all.len();
        let bit = bit % (all[at].len() * 8);
        all[at][bit / 8] ^= 1 << (bit % 8);
        let decoded = backup::decode(&all[at]);
        let mut book = Book::new();
        step(&mut book, 1, begin(1));
        if let Ok(damaged) = CampaignBackup::decode(&all[at][..]) {
            let reply = step(&mut book, 1, campaigns(&[damaged]));
            prop_assert_eq!(reply.refusal() == Refusal::Unspecified, decoded.is_ok(), "verify and apply agree");
        }
        let finish = finish(&book);
        step(&mut book, 1, finish);
        for command in &commands {
            book.apply(command);
            book.check().unwrap();
        }
    }
}

#[test]
fn a_step_out_of_place_is_refused_and_says_why() {
    let spec = andante_campaign::proto::Spec {
        name: "a".into(),
        end_ms: 1_000,
        budget_micros: 100,
        price_micros: 1,
        billable: 2,
        min_stream_ms: 1,
        hold_ms: 10_000,
        ..Default::default()
    };
    let create = andante_campaign::proto::Create { spec: Some(spec), ..Default::default() };
    let create = Command { kind: Some(command::Kind::Create(create)) };
    let mut old = Book::new();
    old.apply(&create);
    let a = backups(&old);
    let mut changed = a.clone();
    changed[0].campaign.as_mut().unwrap().updated_ms += 1;
    let mut unnamed = a.clone();
    unnamed[0].campaign.as_mut().unwrap().requests.push(Request::default());
    let said = |reply: Reply| (reply.refusal(), reply.detail);

    let (refusal, why) = said(step(&mut old, 1, begin(1)));
    assert_eq!(refusal, Refusal::WrongState);
    assert!(why.contains("already has campaigns"), "{why}");

    let mut book = Book::new();
    for (id, next, refusal, why) in [
        (1, campaigns(&a), Refusal::WrongState, "no restore has been started"),
        (1, begin(7), Refusal::Unspecified, ""),
        (2, begin(7), Refusal::WrongState, "a different backup"),
        (1, campaigns(&[a.clone(), a.clone()].concat()), Refusal::AlreadyExists, "campaign a occurs twice"),
        (1, campaigns(&a), Refusal::Unspecified, ""),
        (1, campaigns(&changed), Refusal::AlreadyExists, "campaign a occurs twice"),
        (1, campaigns(&[CampaignBackup::default()]), Refusal::Invalid, "it is empty"),
        (1, campaigns(&unnamed), Refusal::Invalid, "the id of a request does not have 1 to"),
        (1, Step::Finish(RestoreFinish::default()), Refusal::WrongState, "the shard has 1 campaigns"),
    ] {
        let reply = said(step(&mut book, id, next));
        assert!(reply.0 == refusal && reply.1.contains(why), "{reply:?}, not {why}");
    }
    let (refusal, why) = said(book.apply(&create));
    assert_eq!(refusal, Refusal::Restoring, "{why}");
    assert_eq!(book.campaign_by_name("a").unwrap().incarnation, 7, "above all that the old cluster has given");
    let finish = finish(&book);
    assert_eq!(step(&mut book, 1, finish), Reply::default());
    assert_eq!(said(book.apply(&create)).0, Refusal::AlreadyExists, "it does everything again");
}
