//! `ExportOptIns`: turns the logs of opt-in parts into records, one shard after the other.

use andante_api::v1::{self, OptInRecord};
use andante_base::{calendar, work::checkpoint};
use andante_campaign::{
    day::DAY_MS,
    limits::OPT_IN_PART_KEPT_MS,
    proto::{Caller, OptInTargets},
};
use andante_macros::boxed;
use andante_router::peer::v1::{OptInPartView, ReadOptInParts};
use andante_rules::register::{self, NAME_BYTES_MAX};
use prost::Message as _;
use tokio::time::Instant;

use super::{
    lists::{PAGE_BYTES, wrong_token},
    owner_of,
};
use crate::{Management, error::ApiError};

/// The parts of shards that one page reads at most.
const PAGE_PARTS: usize = 64;
/// A change can be applied this long after the time that it records, which is the longest deadline and the skew margin.
const FINAL_AFTER_MS: u64 = 15 * 60_000;

/// Where a page begins.
struct Position {
    /// The time of the first page.
    now_ms: u64,
    shard: u32,
    /// The name and the incarnation of the last opt-in part that is complete.
    after: (String, u32),
    /// The records of the next opt-in part that earlier pages had.
    skipped: usize,
}

impl Position {
    fn parse(token: &str) -> Option<Self> {
        let [now_ms, shard, name, incarnation, skipped] = token.split('/').collect::<Vec<_>>()[..] else { return None };
        let now_ms = now_ms.parse().ok()?;
        let shard = shard.parse().ok()?;
        let skipped = skipped.parse().ok()?;
        Some(Self { now_ms, shard, after: (name.to_owned(), incarnation.parse().ok()?), skipped })
    }

    fn token(&self) -> String {
        let Self { now_ms, shard, after: (name, incarnation), skipped } = self;
        format!("{now_ms}/{shard}/{name}/{incarnation}/{skipped}")
    }
}

/// Reads a page of the export.
#[boxed]
pub async fn page(
    management: &Management,
    asked: &v1::ExportOptInsRequest,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::ExportOptInsResponse, ApiError> {
    let owner = match &*asked.owner {
        // A token that is bound to several owners reads all opt-in parts, and gets the records of its own.
        "" => owner_of("", caller).unwrap_or_default(),
        given => owner_of(given, caller)?,
    };
    let mut at = match &*asked.page_token {
        "" => Position { now_ms: management.agreed_ms(), shard: 0, after: Default::default(), skipped: 0 },
        token => Position::parse(token).ok_or_else(wrong_token)?,
    };
    let days =
        calendar::period(&asked.period, (at.now_ms / DAY_MS) as u32).map_err(|why| ApiError::invalid("period", why))?;
    let from_ms = u64::from(*days.start()) * DAY_MS;
    let ends_ms = (u64::from(*days.end()) + 1) * DAY_MS;
    if from_ms > at.now_ms {
        return Err(ApiError::invalid("period", "has not begun yet. The selection itself shows the next month"));
    }
    let mut page = v1::ExportOptInsResponse {
        from_ms,
        until_ms: ends_ms.min(at.now_ms),
        is_final: ends_ms + FINAL_AFTER_MS <= at.now_ms,
        may_be_incomplete: from_ms + OPT_IN_PART_KEPT_MS < at.now_ms,
        ..Default::default()
    };
    // The register can add a title and an artist to each record.
    let added_bytes = if management.register.may_have_register() { 2 * NAME_BYTES_MAX } else { 0 } + 32;
    let mut bytes = 0;
    'page: for _ in 0..PAGE_PARTS {
        if at.shard >= management.shards.shard_count() {
            break;
        }
        let (after, after_incarnation) = at.after.clone();
        let logs_at_ms = Some(at.now_ms);
        let query = ReadOptInParts {
            shard: at.shard,
            owner: owner.clone(),
            after,
            after_incarnation,
            logs_at_ms,
            ..Default::default()
        };
        let part = management.opt_in_parts.opt_in_parts(&query, deadline).await?;
        page.may_be_incomplete |= part.lost.iter().any(|lost| lost.from_ms < page.until_ms && from_ms < lost.until_ms);
        for OptInPartView { campaign, log, .. } in part.opt_in_parts {
            checkpoint().await;
            let campaign = campaign.unwrap_or_default();
            let log = log.unwrap_or_default();
            let Some(spec) = campaign.spec.filter(|spec| caller.covers(&spec.owner)) else { continue };
            let artist = spec.opt_in.unwrap_or_default().artist;
            let until_ms = page.until_ms;
            let spans = log.spans().into_iter().filter(|span| span.from_ms < until_ms && from_ms < span.until_ms);
            for span in spans.skip(at.skipped) {
                checkpoint().await;
                let OptInTargets { markets, surfaces } = span.targets.clone();
                let record = OptInRecord {
                    track_id: span.track.to_owned(),
                    artist: artist.clone(),
                    owner: spec.owner.clone(),
                    author: span.author.to_owned(),
                    markets,
                    surfaces,
                    from_ms: span.from_ms.max(from_ms),
                    until_ms: span.until_ms.min(until_ms),
                    ..OptInRecord::default()
                };
                bytes += record.encoded_len() + added_bytes;
                if bytes > PAGE_BYTES {
                    break 'page;
                }
                page.records.push(record);
                at.skipped += 1;
            }
            (at.after, at.skipped) = ((spec.name, campaign.incarnation), 0);
        }
        match part.next {
            Some(next) => at.after = (next.after, next.after_incarnation),
            None => (at.shard, at.after) = (at.shard + 1, Default::default()),
        }
    }
    if at.shard < management.shards.shard_count() {
        page.next_page_token = at.token();
    }
    // A royalty system needs the ISRCs, so the page fails if the register does not answer.
    let ids: Vec<&str> = page.records.iter().map(|record| record.track_id.as_str()).collect();
    let lookup = management.register.look_up_as_of(&ids, Some(*days.end()), deadline).await?;
    page.may_be_incomplete |= lookup.lacks_former;
    for record in &mut page.records {
        checkpoint().await;
        let known =
            lookup.track(&record.track_id).filter(|known| register::is_visible(&caller.owners, known.borrowed()));
        let Some(known) = known else { continue };
        (record.isrc, record.title) = (known.isrc.clone(), known.title.clone());
        if !known.artist.is_empty() {
            record.artist.clone_from(&known.artist);
        }
    }
    Ok(page)
}
