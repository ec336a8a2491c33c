//! `GetReport`: checks the request, and sends the rows in parts.

use andante_api::{
    minor_unit,
    v1::{self, ReportDimension},
};
use andante_base::{calendar, owners, rpc::Pool, work::checkpoint};
use andante_campaign::{history::Spans, limits::OWNER_BYTES_MAX, proto::Caller, spec::is_name, statement};
use andante_macros::boxed;
use andante_router::peer::v1::{Days, ReadReport};
use andante_rules::validate::{self, Violations};
use futures::{Stream, StreamExt as _, stream};
use tokio::time::Instant;
use tonic::Status;

use crate::{Management, ReportError, error::ApiError};

/// The rows of one message. Encoding them takes about as long as one piece of bulk work may.
const MESSAGE_ROWS: usize = 250;
/// The weeks, including the current one, for which tracks and listeners can be reported.
const WEEKS_OFFERED: u32 = 6;

/// The pool of a report about this campaign, or about many if the name is empty. One campaign has about a thousand rows
/// at most.
pub fn pool(campaign: &str) -> Pool {
    if campaign.is_empty() { Pool::Reports } else { Pool::Queries }
}

/// Reads a report.
#[boxed]
pub async fn run(
    management: &Management,
    request: &v1::GetReportRequest,
    caller: &Caller,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<v1::GetReportResponse, Status>> + Send + use<>, ApiError> {
    let now_ms = management.agreed_ms();
    let query = query(request, caller, now_ms)?;
    let days = query.days;
    let statement = management.statement(query, deadline).await?;
    let report = statement.report;
    let mut summary = report.summary.unwrap_or_default();
    summary.currency = management.cluster_settings().currency.into();
    let total = summary.total.unwrap_or_default();
    let due_micros = i64::try_from(i128::from(total.spent_micros) - i128::from(total.credited_micros)).ok();
    summary.currency_decimals = minor_unit::decimals(&summary.currency);
    summary.due_minor_units =
        due_micros.zip(summary.currency_decimals).map(|(due, decimals)| minor_unit::rounded(due, decimals));
    if let Some(Days { first, last }) = days {
        summary.may_be_incomplete |= !statement.is_preserved && statement::may_have_expired(first, now_ms);
        let finality = statement::finality(last, summary.final_from_ms, now_ms);
        [summary.first_day, summary.last_day] = [first, last].map(|day| calendar::date(day).to_string());
        // A month is not closed without a currency, so its statement can still change.
        let is_month = calendar::month(first) == (first..=last);
        let lacks_currency = is_month && !statement.is_preserved && !management.has_currency();
        // A campaign's labels can change at any time, so a sum by label is never final.
        (summary.is_final, summary.final_from_ms) = if request.label.is_empty() {
            (finality.is_final && !lacks_currency, finality.from_ms)
        } else {
            (false, 0)
        };
    }
    summary.label.clone_from(&request.label);
    let mut summary = Some(summary);
    let mut rows = report.rows.into_iter();
    let messages = stream::iter(std::iter::from_fn(move || {
        let message =
            v1::GetReportResponse { summary: summary.take(), rows: rows.by_ref().take(MESSAGE_ROWS).collect() };
        (message.summary.is_some() || !message.rows.is_empty()).then_some(Ok(message))
    }));
    Ok(messages.then(|message| async {
        checkpoint().await;
        message
    }))
}

impl From<ReportError> for ApiError {
    fn from(error: ReportError) -> Self {
        match error {
            ReportError::TooLarge => Self::TooMany(error.to_string()),
            ReportError::Read(error) => error.into(),
        }
    }
}

/// Checks a request, and limits it to the owners that the caller may see.
pub(super) fn query(request: &v1::GetReportRequest, caller: &Caller, now_ms: u64) -> Result<ReadReport, ApiError> {
    let v1::GetReportRequest { group_by, period, time_zone, owner, campaign, label, audience } = request;
    let mut query = ReadReport {
        campaign: campaign.clone(),
        owners: caller.owners.clone(),
        bound_to: caller.owners.clone(),
        label: label.clone(),
        audience: *audience,
        now_ms,
        ..Default::default()
    };
    let mut detail = None;
    for (position, number) in group_by.iter().enumerate() {
        match ReportDimension::try_from(*number).unwrap_or_default() {
            ReportDimension::Unspecified => {
                return Err(ApiError::invalid(format!("group_by[{position}]"), "must be a known dimension"));
            }
            ReportDimension::Owner => query.by_owner = true,
            ReportDimension::Campaign => query.by_campaign = true,
            other if detail.replace(other).is_none_or(|earlier| earlier == other) => query.detail = other.into(),
            _ => {
                let why = "can have only one of day, hour, track, artist, surface, market and arm, because the history \
                           keeps each of them by itself";
                return Err(ApiError::invalid("group_by", why));
            }
        }
    }
    let zone = calendar::zone(time_zone).map_err(|why| ApiError::invalid("time_zone", why))?;
    if !period.is_empty() {
        let today = calendar::day_at(&zone, now_ms);
        let days = calendar::period(period, today).map_err(|why| ApiError::invalid("period", why))?;
        query.days = Some(Days { first: *days.start(), last: *days.end() });
        let covered = match detail {
            None | Some(ReportDimension::Day | ReportDimension::Track | ReportDimension::Artist) => None,
            Some(ReportDimension::Hour) => Some("a report by hour always covers the last 48 hours"),
            Some(_) => Some("totals by surface, market and arm always cover the whole flight"),
        };
        if let Some(covered) = covered {
            return Err(ApiError::invalid("period", format!("must be left out, because {covered}")));
        }
        let needs_spans = *audience || matches!(detail, Some(ReportDimension::Track | ReportDimension::Artist));
        if needs_spans && Spans::of_days(days).is_none_or(|spans| spans.has_week_before_last(WEEKS_OFFERED, today)) {
            let why = format!(
                "tracks, artists and listeners are kept for whole months and for the last {WEEKS_OFFERED} weeks. Write \
                 this-month, last-month, a month like 2027-03, a range like 2027-01..2027-03, a year, this-week, \
                 last-week or a week like 2027-W11"
            );
            return Err(ApiError::invalid("period", why));
        }
    }
    if *audience && detail == Some(ReportDimension::Hour) {
        return Err(ApiError::invalid("audience", "must be left out, because listeners are not kept by the hour"));
    }
    let mut bad = Violations::default();
    validate::label_filter(&mut bad, label);
    bad.finish().map_err(ApiError::Invalid)?;
    if !campaign.is_empty() && !is_name(campaign) {
        return Err(ApiError::invalid("campaign", "must be the name of a campaign, as the list of campaigns shows it"));
    }
    if owner.len() > OWNER_BYTES_MAX {
        return Err(ApiError::invalid("owner", format!("must be at most {OWNER_BYTES_MAX} bytes long")));
    }
    if !owner.is_empty() {
        query.owners = owners::spellings(owner);
        super::checks::check_owner("owner", &query.owners[0], caller)?;
        query.owners.retain(|owner| caller.covers(owner));
    }
    Ok(query)
}
