//! Compares a record with the cluster.

use crate::verify::{Event, Findings, MIN_STREAM_MS, MeteredClient, Tally};
use andante_client::CallError;

/// Events per Report; the API's limit.
const BATCH: usize = 1_000;

/// Results of a repeated report of acknowledged tokens.
#[derive(Debug, Default)]
pub struct Audit {
    /// Tokens reported again.
    pub checked: u64,
    /// Of these, tokens whose allowance closed too long ago for a conclusive answer.
    pub forgotten: u64,
    /// What is wrong.
    pub findings: Findings,
}

/// Compares every campaign's ledger with its tally.
pub async fn compare_ledgers(client: &mut MeteredClient, tallies: &[Tally]) -> Result<Findings, CallError> {
    let mut findings = Findings::default();
    for tally in tallies {
        let campaign = client.campaign(&tally.name).await?;
        findings.add(tally.compare(&campaign));
    }
    Ok(findings)
}

/// Reports tokens with an acknowledged billable stream once more: each must be a duplicate.
pub async fn repeat_tokens(client: &mut MeteredClient, counted: &[Vec<u8>]) -> Result<Audit, CallError> {
    let mut audit = Audit::default();
    for batch in counted.chunks(BATCH) {
        for reported in client.report_all(batch, Event::stream(MIN_STREAM_MS)).await? {
            audit.checked += 1;
            audit.forgotten += u64::from(!audit.findings.repeated(&reported));
        }
    }
    Ok(audit)
}

/// Reports a billable stream for tokens whose release was acknowledged. None of them may bill.
pub async fn stream_released_tokens(client: &mut MeteredClient, released: &[Vec<u8>]) -> Result<Audit, CallError> {
    let mut audit = Audit::default();
    for batch in released.chunks(BATCH) {
        for reported in client.report_all(batch, Event::stream(MIN_STREAM_MS)).await? {
            audit.checked += 1;
            audit.forgotten += u64::from(!audit.findings.after_release(reported.status));
        }
    }
    Ok(audit)
}
