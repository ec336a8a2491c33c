use andante_campaign::{
    day::DAY_MS,
    token::{Origin, TokenDetails, TokenFields, TokenKeys, campaign_key},
};

use super::*;

const NAME: &str = "campaign";
const PRICE_MICROS: u64 = 10;
const NOON_MS: u64 = 100 * DAY_MS + DAY_MS / 2;
const HOLD_MS: u64 = 60_000;
const LOSS: Loss =
    Loss { complete_ms: NOON_MS + 10_000, lost_ms: NOON_MS + 20_000, retry_window_ms: 600_000, is_older_level: false };
const RESTORED_MS: u64 = NOON_MS + 100_000;

const BILLED: Answer = answer(OutcomeStatus::Billed);
const DUPLICATE: Answer = answer(OutcomeStatus::Duplicate);
const REFUSED: Answer = answer(OutcomeStatus::RefusedClosed);
const FORGOTTEN: Answer = answer(OutcomeStatus::ClosedUnknown);
const FOREIGN: Answer = answer(OutcomeStatus::InvalidToken);
const LOST: Answer = Answer { is_lost: true, ..REFUSED };
const UNFUNDED: Answer = Answer { is_late: true, ..REFUSED };

const fn answer(status: OutcomeStatus) -> Answer {
    Answer { status, is_late: false, is_lost: false }
}

fn placement(number: u32, sequence: u32, placed_ms: u64) -> v1::Placement {
    let details = TokenDetails::V3(Origin::default());
    let fields = TokenFields { campaign: campaign_key(NAME), incarnation: 1, number, sequence, listener: 1, details };
    v1::Placement {
        campaign: NAME.into(),
        token: TokenKeys::new(1, vec![(1, [7; 32])], 1).expect("keys").mint(&fields).to_vec(),
        expires_ms: placed_ms + HOLD_MS,
        price_micros: PRICE_MICROS,
        ..Default::default()
    }
}

fn report(ledger: &mut Ledger, token: &[u8], answer: Answer, now_ms: u64) -> Result<(), String> {
    ledger.reporting(token);
    ledger.answered(token, answer, now_ms)
}

/// The plays of a lost cluster, in the order of its play log.
#[derive(Debug, Clone, Copy)]
enum Case {
    /// It has expired without a report, and is in its late window.
    Offline,
    /// It was billed before the lost seconds.
    Early,
    /// It was billed in the lost seconds, from an earlier allowance.
    Recent,
    /// It was billed in the lost seconds, from an allowance of those seconds.
    NewAllowance,
}

fn lost_ledger() -> Ledger {
    let mut ledger = Ledger::default();
    let terms = Terms { late_window_ms: DAY_MS, may_be_removed: false };
    let offline_ms = NOON_MS - 2 * HOLD_MS;
    ledger.placed(&placement(1, 0, offline_ms), terms, offline_ms).unwrap();
    for (number, sequence, at_ms) in [(2, 0, NOON_MS), (2, 1, NOON_MS + 11_000), (3, 0, NOON_MS + 12_000)] {
        let placement = placement(number, sequence, at_ms);
        ledger.placed(&placement, terms, at_ms).unwrap();
        report(&mut ledger, &placement.token, BILLED, at_ms).unwrap();
    }
    ledger.lose(LOSS);
    ledger
}

fn books(plays: u64, budget_plays: u64, daily_plays: u64) -> Books {
    let figures = Some(v1::ReportFigures { spent_micros: plays * PRICE_MICROS, ..Default::default() });
    let spec = v1::CampaignSpec {
        name: NAME.into(),
        budget_micros: budget_plays * PRICE_MICROS,
        daily_cap_micros: daily_plays * PRICE_MICROS,
        ..Default::default()
    };
    Books {
        rows: vec![v1::ReportRow { campaign: NAME.into(), figures, ..Default::default() }],
        campaigns: vec![v1::Campaign { spec: Some(spec), incarnation: 1, ..Default::default() }],
        zone_behind_ms: 0,
    }
}

#[test]
fn only_a_play_of_an_allowance_from_the_lost_seconds_may_be_missing_and_it_must_be_named() {
    for (case, accepted) in [
        (Case::Offline, [true, true, false, false, false, false, true]),
        (Case::Early, [false, true, false, false, false, false, false]),
        (Case::Recent, [true, true, false, false, false, false, false]),
        (Case::NewAllowance, [true, true, false, false, false, true, false]),
    ] {
        let answers = [BILLED, DUPLICATE, REFUSED, FORGOTTEN, FOREIGN, LOST, UNFUNDED];
        for (answer, is_accepted) in answers.into_iter().zip(accepted) {
            let mut ledger = lost_ledger();
            let token = ledger.play_log()[case as usize].clone();
            let verdict = report(&mut ledger, &token, answer, RESTORED_MS);
            assert_eq!(verdict.is_ok(), is_accepted, "{case:?}, {answer:?}: {verdict:?}");
        }
    }
}

#[test]
fn no_play_bills_twice_and_no_token_is_handed_out_twice() {
    let mut ledger = lost_ledger();
    let token = ledger.play_log()[Case::Recent as usize].clone();
    assert_eq!(report(&mut ledger, &token, BILLED, RESTORED_MS), Ok(()));
    assert!(report(&mut ledger, &token, BILLED, RESTORED_MS).is_err());
    assert!(ledger.placed(&placement(3, 0, RESTORED_MS), Terms::default(), RESTORED_MS).is_err());
}

#[test]
fn a_play_that_the_successor_has_forgotten_must_be_in_its_books() {
    let mut ledger = lost_ledger();
    let token = ledger.play_log()[Case::Recent as usize].clone();
    assert_eq!(report(&mut ledger, &token, FORGOTTEN, RESTORED_MS + LOSS.retry_window_ms), Ok(()));
    assert!(ledger.audit(&books(1, 9, 0)).is_err());
    assert_eq!(ledger.audit(&books(2, 9, 0)), Ok(()));
}

#[test]
fn the_books_have_exactly_the_billed_plays_once_all_are_answered() {
    let mut ledger = lost_ledger();
    let holds = |ledger: &Ledger| [0, 1, 2, 3, 4].map(|plays| ledger.audit(&books(plays, 9, 0)).is_ok());
    assert_eq!(holds(&ledger), [false, true, true, true, false]);
    for (token, answer) in ledger.play_log().iter().zip([UNFUNDED, DUPLICATE, BILLED, LOST]) {
        report(&mut ledger, token, answer, RESTORED_MS).unwrap();
    }
    assert_eq!(holds(&ledger), [false, false, true, false, false]);
    assert_eq!(ledger.tally().of(Fate::LostAllowance), 1);

    assert_eq!(ledger.audit(&books(2, 2, 2)), Ok(()));
    assert!(ledger.audit(&books(2, 1, 0)).unwrap_err().contains("the budget is 10"));
    assert!(ledger.audit(&books(2, 9, 1)).unwrap_err().contains("the daily cap is 10"));
}
