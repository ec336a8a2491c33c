//! Audits the label's payments, credit, report and terms.

use std::fmt::Debug;

use andante_api::{reason, v1};
use andante_client::{CallError, Client};
use andante_tools::verify::{Billings, Count, Findings};
use anyhow::Context as _;
use tonic_types::StatusExt as _;

use super::label::{self, AMPLE, CURRENCY, FREQUENCY_CAP, LATE_WINDOW_MS, Label, OWNER, PRICE_MICROS};
use crate::real::operator::large_tracks;

/// The payments up to the number `last_payment` must have been acknowledged, and no other one sent.
pub(super) async fn audit(
    operator: &Client,
    label: &Label,
    billings: &Billings,
    last_payment: u64,
) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let free_micros = check_credit(operator, last_payment, &mut findings).await?;
    check_report(operator, label, billings, &mut findings).await?;
    check_terms(&label.client, free_micros, &mut findings).await?;
    Ok(findings)
}

fn expect<T: PartialEq + Debug>(findings: &mut Findings, what: &str, found: T, expected: T) {
    if found != expected {
        findings.wrong_answer(format!("{what} should be {expected:?}, but the cluster says {found:?}"));
    }
}

/// Returns the free credit that the label should have.
async fn check_credit(operator: &Client, last_payment: u64, findings: &mut Findings) -> anyhow::Result<u64> {
    let again = operator.record_payment(label::payment(0)).await?;
    expect(findings, "`repeated` for the first payment", again.repeated, true);

    let payments: Vec<_> = (0..=last_payment).map(label::payment).collect();
    let paid_micros: u64 = payments.iter().map(|payment| payment.amount_micros).sum();
    // A billing turns a part of a budget into a debt, so it does not change the free credit.
    let free_micros = paid_micros - label::budgets_micros();
    let account = operator.get_owner(v1::GetOwnerRequest { owner: OWNER.into(), with_usage: true }).await?;
    expect(findings, "the sum of the payments", account.owner.map(|owner| owner.paid_micros), Some(paid_micros as i64));
    let free_credit = account.usage.and_then(|usage| usage.free_credit_micros);
    expect(findings, "the free credit", free_credit, Some(free_micros as i64));

    // One page holds the entries of the longest run.
    let journal = operator.list_journal(v1::ListJournalRequest { owner: OWNER.into(), ..Default::default() }).await?;
    for v1::RecordPaymentRequest { reference, amount_micros, .. } in payments {
        let entries = journal.entries.iter().filter(|entry| entry.id == reference);
        let amounts = entries.map(|entry| entry.amount_micros).collect();
        expect(findings, &format!("the journal's amounts for {reference}"), amounts, vec![-(amount_micros as i64)]);
    }
    Ok(free_micros)
}

async fn check_report(
    operator: &Client,
    label: &Label,
    billings: &Billings,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let group_by = vec![v1::ReportDimension::Campaign.into()];
    let report =
        operator.get_report(v1::GetReportRequest { group_by, owner: OWNER.into(), ..Default::default() }).await?;
    let summary = report.summary.context("the report has no summary")?;
    expect(findings, "the report's currency", summary.currency.as_str(), CURRENCY);
    for spec in &label.specs {
        let row = report.rows.iter().find(|row| row.campaign == spec.name);
        check_row(spec, row, billings.of(&spec.name), findings);
    }
    let row = report.rows.iter().find(|row| row.opt_in);
    check_row(&label.opt_in, row, billings.of(&label.opt_in.name), findings);
    Ok(())
}

fn check_row(spec: &v1::CampaignSpec, row: Option<&v1::ReportRow>, plays: Count, findings: &mut Findings) {
    let name = &spec.name;
    let v1::ReportFigures { streams, spent_micros, .. } = row.and_then(|row| row.figures).unwrap_or_default();
    let Count { acked, unknown } = plays;
    if !(acked..=acked + unknown).contains(&streams) {
        findings.wrong_answer(format!(
            "{name}: {acked} plays were acknowledged and {unknown} unanswered, but the report has {streams}"
        ));
    }
    expect(findings, &format!("the reported spend of {name}"), spent_micros, streams * spec.price_micros);
}

/// The label can book exactly its free credit, and only for its own tracks. The terms complete its campaign.
async fn check_terms(client: &Client, free_micros: u64, findings: &mut Findings) -> anyhow::Result<()> {
    let v1::CampaignSpec { owner, track_ids, end_ms, .. } = label::spec(AMPLE.start);
    let fitting = v1::CampaignSpec {
        name: "fitting".into(),
        owner,
        track_ids,
        end_ms,
        budget_micros: free_micros,
        ..Default::default()
    };
    let foreign = v1::CampaignSpec { name: "foreign".into(), track_ids: large_tracks(), ..fitting.clone() };
    let unpaid = v1::CampaignSpec { name: "unpaid".into(), budget_micros: free_micros + 1, ..fitting.clone() };
    expect(findings, "the refusal of foreign tracks", book(client, &foreign).await?.is_some(), true);
    expect(findings, "the refusal of an unpaid budget", book(client, &unpaid).await?, Some(reason::OWNER_LIMIT.into()));
    if let Some(reason) = book(client, &fitting).await? {
        findings.wrong_answer(format!("a campaign that fits the free credit was refused with {reason}"));
        return Ok(());
    }
    let spec = client.get_campaign(&fitting.name).await?.spec.unwrap_or_default();
    expect(findings, "a new campaign's price", spec.price_micros, PRICE_MICROS);
    expect(findings, "a new campaign's frequency cap", spec.frequency_cap, Some(FREQUENCY_CAP));
    expect(findings, "a new campaign's late window", spec.late_window_ms, Some(LATE_WINDOW_MS));
    Ok(())
}

/// Creates a campaign. Returns the reason if the cluster refuses it.
async fn book(client: &Client, spec: &v1::CampaignSpec) -> anyhow::Result<Option<String>> {
    match client.create_campaign(v1::CreateCampaignRequest { spec: Some(spec.clone()), ..Default::default() }).await {
        Ok(_) => Ok(None),
        Err(CallError::Refused(status)) => {
            Ok(Some(status.get_details_error_info().context("a refusal has no reason")?.reason))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_each_acknowledged_play_once_and_at_its_price() {
        let spec = v1::CampaignSpec { price_micros: 10, ..Default::default() };
        let is_right = |row: Option<v1::ReportRow>| {
            let mut findings = Findings::default();
            check_row(&spec, row.as_ref(), Count { acked: 5, unknown: 1 }, &mut findings);
            findings.clean()
        };
        assert!(!is_right(None));
        for (streams, spent_micros, expected) in
            [(4, 40, false), (5, 50, true), (6, 60, true), (7, 70, false), (5, 60, false)]
        {
            let figures = Some(v1::ReportFigures { streams, spent_micros, ..Default::default() });
            assert_eq!(is_right(Some(v1::ReportRow { figures, ..Default::default() })), expected, "{figures:?}");
        }
    }
}
