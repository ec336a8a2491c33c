//! Checks slates and bills placements for a load, and remembers what the cluster has acknowledged.

use std::collections::BTreeMap;

use andante_api::v1;
use andante_client::{CallError, Client};
use parking_lot::Mutex;

use crate::verify::{
    Count, Event, EventResult, Findings, MIN_STREAM_MS, MeteredClient, Tally, compare_ledgers, repeat_tokens,
};

#[derive(Clone, Default)]
struct Record {
    /// By the campaign's name.
    tallies: BTreeMap<String, Tally>,
    /// The tokens whose billing was acknowledged.
    billed: Vec<Vec<u8>>,
    findings: Findings,
}

/// The billings of some campaigns. Nobody else may bill these campaigns or change their settings.
pub struct Billings {
    specs: Vec<v1::CampaignSpec>,
    record: Mutex<Record>,
}

impl Billings {
    /// An empty record for these campaigns.
    pub fn new(specs: Vec<v1::CampaignSpec>) -> Self {
        let mut record = Record::default();
        for spec in &specs {
            let mut tally = Tally::new(&spec.name, spec.price_micros);
            // A node releases the tokens that reach it too late for their slate.
            tally.released.unknown = u64::MAX;
            record.tallies.insert(spec.name.clone(), tally);
        }
        Self { specs, record: Mutex::new(record) }
    }

    /// The number of acknowledged billings so far.
    pub fn total(&self) -> u64 {
        self.record.lock().billed.len() as u64
    }

    /// The billings of one campaign.
    ///
    /// # Panics
    /// The record does not have this campaign.
    pub fn of(&self, campaign: &str) -> Count {
        self.record.lock().tallies[campaign].billed
    }

    /// Checks a slate against the settings of these campaigns. See [`Findings::check_slate`].
    pub fn check_slate(&self, request: &v1::BuildSlateRequest, reply: &v1::BuildSlateResponse) {
        let spec_of = |name: &str| self.specs.iter().find(|spec| spec.name == name);
        self.record.lock().findings.check_slate(request, reply, spec_of);
    }

    /// Reports a stream for each placement, and adds the acknowledged ones to `billed`. The caller must not cancel the
    /// call, because the record would then lack billings.
    ///
    /// # Errors
    /// At least one billing was not acknowledged.
    pub async fn bill(&self, client: &Client, placements: Vec<v1::Placement>, billed: &mut u64) -> Result<(), String> {
        let event = Event::stream(MIN_STREAM_MS);
        let events = placements.iter().map(|placement| event.for_token(&placement.token)).collect();
        let results = client.report(events).await.map_err(|refusal| format!("report: {refusal}"))?;
        let record = &mut *self.record.lock();
        let mut result_of_all = Ok(());
        for (placement, reported) in placements.into_iter().zip(results) {
            let Some(tally) = record.tallies.get_mut(&placement.campaign) else {
                record.findings.wrong_answer(format!("a placement names the unknown campaign {}", placement.campaign));
                continue;
            };
            let result = event.result(&reported);
            tally.add(event, result);
            record.findings.check_result(&placement.campaign, event, result);
            if result == EventResult::Counted {
                record.billed.push(placement.token);
                *billed += 1;
            } else {
                result_of_all = Err(format!("report: {reported:?}"));
            }
        }
        result_of_all
    }

    /// Compares the ledgers with the record, and reports each billed token again. Returns all findings so far, and the
    /// number of tokens whose allowance closed too long ago for a conclusive answer.
    ///
    /// # Errors
    /// The cluster did not answer.
    pub async fn audit(&self, auditor: &mut MeteredClient) -> Result<(Findings, u64), CallError> {
        let Record { tallies, billed, mut findings } = self.record.lock().clone();
        let tallies: Vec<Tally> = tallies.into_values().collect();
        findings.add(compare_ledgers(auditor, &tallies).await?);
        let repeated = repeat_tokens(auditor, &billed).await?;
        findings.add(repeated.findings);
        Ok((findings, repeated.forgotten))
    }
}
