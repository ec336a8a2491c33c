//! The memory that a late window costs. The books live in this process, whose resident size is measured.

use andante_campaign::{
    book::Book,
    day::DAY_MS,
    limits::LATE_WINDOW_MAX_MS,
    proto::{CloseExpired, Command, Create, Grant, Holder, Spec, Tick, command},
    token::campaign_key,
    traffic::HOUR_MS,
};
use anyhow::Context as _;

use super::Column;

const START_MS: u64 = 20_900 * DAY_MS;

/// Each campaign gets one allowance an hour, for `days` days.
pub(crate) fn measure(campaigns: usize, days: u64) -> anyhow::Result<Column> {
    // The books stay alive, so that a later one cannot reuse the memory of an earlier one.
    let mut books = Vec::new();
    let mut column = Column::new();
    for (what, tokens) in
        [("each token, at 1 an hour", 1), ("each token, at 10 an hour", 10), ("each token, at 1,000 an hour", 1_000)]
    {
        let mut book = Book::new();
        let keys: Vec<u64> = (0..campaigns).map(|number| create(&mut book, format!("c-{number}"))).collect();
        (0..24).for_each(|hour| deliver(&mut book, &keys, hour, tokens));
        let before = resident_bytes()?;
        (24..24 * days).for_each(|hour| deliver(&mut book, &keys, hour, tokens));
        let all_tokens = campaigns as u64 * 24 * (days - 1) * u64::from(tokens);
        column.push((what, format!("{:.2} B", resident_bytes()?.saturating_sub(before) as f64 / all_tokens as f64)));
        books.push(book);
    }
    Ok(column)
}

fn create(book: &mut Book, name: String) -> u64 {
    let spec = Spec {
        start_ms: START_MS,
        end_ms: START_MS + 360 * DAY_MS,
        budget_micros: 1 << 50,
        late_window_ms: LATE_WINDOW_MAX_MS,
        ..andante_testkit::campaign::spec(&name)
    };
    let create = Create { spec: Some(spec), now_ms: START_MS, ..Create::default() };
    book.apply(&Command { kind: Some(command::Kind::Create(create)) });
    campaign_key(&name)
}

fn deliver(book: &mut Book, keys: &[u64], hour: u64, n: u32) {
    let now_ms = START_MS + hour * HOUR_MS;
    let number = hour as u32 + 1;
    let holder = Some(Holder::default());
    let grant = |(campaign, incarnation): (&u64, u32)| Grant {
        campaign: *campaign,
        incarnation,
        number,
        n,
        holder,
        issue_until_ms: now_ms + 600_000,
        day: None,
    };
    let tick = Tick { now_ms, grants: keys.iter().zip(1..).map(grant).collect(), ..Tick::default() };
    let granted = book.apply(&Command { kind: Some(command::Kind::Tick(tick)) }).grants;
    assert!(granted.iter().all(|grant| grant.allowance.is_some()), "every campaign gets its allowance");
    let close = CloseExpired { now_ms, purge_after_ms: DAY_MS, ..CloseExpired::default() };
    while book.next_maintenance_due_ms(0, 0, DAY_MS).is_some_and(|due_ms| due_ms <= now_ms) {
        book.apply(&Command { kind: Some(command::Kind::CloseExpired(close)) });
    }
    book.take_changes();
}

fn resident_bytes() -> anyhow::Result<u64> {
    let pages = std::fs::read_to_string("/proc/self/statm")?;
    Ok(pages.split_whitespace().nth(1).context("no resident size")?.parse::<u64>()? * 4_096)
}
