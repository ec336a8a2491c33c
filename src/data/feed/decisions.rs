//! Writes the decision log. Its records cannot be read again, so they wait in memory until their files are stored.

use std::{collections::BTreeMap, mem::take, pin::pin, sync::atomic::Ordering::Relaxed, time::Duration};

use andante_api::v1::{ClaimRecord, WatchDecisionsRequest, WatchDecisionsResponse};
use andante_env::{Rng as _, SystemRng};
use andante_macros::boxed;
use bytes::Bytes;
use jiff::civil::Date;
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    ExportError, ExportEvent, Exporter,
    exporter::{FAILURES_MAX, RETRY},
    layout::{date_of, path},
    pairing::ID_FILE,
    schema::{CLAIMS, DECISIONS, DecisionRow},
    table::Table,
};

/// The most rows that are collected for one set of files. A row takes 100 to 400 bytes of memory.
const ROWS_MAX: usize = 200_000;
/// How many sets of rows may wait in the queue while the writer stores another one.
const WAITING_MAX: usize = 1;
/// How long the exporter keeps reading after a stop, so that it gets the records that the nodes have already queued.
const DRAIN: Duration = Duration::from_millis(500);

/// The rows for the next files.
#[derive(Default)]
struct Collected {
    decisions: BTreeMap<Date, Vec<DecisionRow>>,
    claims: BTreeMap<Date, Vec<ClaimRecord>>,
    rows: usize,
    records: u64,
    /// The time of the first record.
    first_ms: Option<u64>,
}

impl Collected {
    fn add(&mut self, message: WatchDecisionsResponse) {
        self.records += (message.decisions.len() + message.claims.len()) as u64;
        for decision in message.decisions {
            self.first_ms.get_or_insert(decision.at_ms);
            let date = date_of(decision.at_ms);
            let rows = DecisionRow::all_of(decision);
            self.rows += rows.len();
            self.decisions.entry(date).or_default().extend(rows);
        }
        for claim in message.claims {
            self.first_ms.get_or_insert(claim.at_ms);
            self.rows += 1;
            self.claims.entry(date_of(claim.at_ms)).or_default().push(claim);
        }
    }

    /// Passes the rows to the writer, and returns the number of records that had to be dropped.
    ///
    /// If the writer's queue is full, the rows stay here until there are [`ROWS_MAX`] of them. An outage of the target
    /// therefore loses nothing while the rows fit in memory, however short the interval between files is.
    fn hand_over(&mut self, queue: &mpsc::Sender<Self>) -> u64 {
        if self.records == 0 {
            return 0;
        }
        match queue.try_reserve() {
            Ok(place) => place.send(take(self)),
            Err(_) if self.rows >= ROWS_MAX => return take(self).records,
            Err(_) => {}
        }
        0
    }
}

impl Exporter {
    /// Writes the decision log until `stop` is cancelled, if the options ask for it.
    #[boxed]
    pub(crate) async fn export_decisions(&self, stop: &CancellationToken) -> Result<(), ExportError> {
        let Some(share) = self.options.decision_share else { return Ok(()) };
        let (queue, mut waiting) = mpsc::channel::<Collected>(WAITING_MAX);
        let write = async {
            while let Some(collected) = waiting.recv().await {
                let stem = format!("{}_{:016x}", collected.first_ms.unwrap_or_default(), SystemRng.u64());
                self.write(&DECISIONS, collected.decisions, &stem, share, stop).await?;
                self.write(&CLAIMS, collected.claims, &stem, share, stop).await?;
                self.unwritten_records.fetch_sub(collected.records, Relaxed);
            }
            Ok(())
        };
        tokio::try_join!(self.collect(share, queue, stop), write).map(drop)
    }

    /// Reads the stream without ever waiting for the target.
    async fn collect(
        &self,
        sample_share: f64,
        queue: mpsc::Sender<Collected>,
        stop: &CancellationToken,
    ) -> Result<(), ExportError> {
        // Exporters of the same reader share the records, so each record is written once.
        let request = WatchDecisionsRequest { reader: self.reader.name.clone(), sample_share };
        let mut stream = self.client.watch_decisions(request);
        let mut collected = Collected::default();
        let mut due = Instant::now() + self.options.every;
        let mut dropped = 0;
        let mut is_recording = false;
        let mut drained = pin!(async {
            stop.cancelled().await;
            sleep(DRAIN).await;
        });
        loop {
            tokio::select! {
                () = &mut drained => break,
                () = sleep_until(due) => {}
                message = stream.next() => match message.map_err(ExportError::from) {
                    Ok(mut message) => {
                        if self.reader.omits_listeners {
                            message.omit_listeners();
                        }
                        if !std::mem::replace(&mut is_recording, true) {
                            (self.notify)(ExportEvent::Recording);
                        }
                        if message.unreachable {
                            (self.notify)(ExportEvent::Unreachable(message.node_id));
                        }
                        dropped += message.dropped;
                        let records = message.dropped + (message.decisions.len() + message.claims.len()) as u64;
                        self.unwritten_records.fetch_add(records, Relaxed);
                        collected.add(message);
                    }
                    Err(error) if !error.is_retried() => return Err(error),
                    Err(error) if take(&mut is_recording) => (self.notify)(ExportEvent::Failed(&error)),
                    Err(_) => {}
                },
            }
            if collected.rows >= ROWS_MAX || Instant::now() >= due {
                due = Instant::now() + self.options.every;
                dropped += collected.hand_over(&queue);
                self.report_dropped(take(&mut dropped));
            }
        }
        drop(stream);
        self.report_dropped(dropped);
        // This fails only if the writer has failed, and the caller then returns the writer's error.
        let _has_ended = queue.send(collected).await.is_err();
        Ok(())
    }

    pub(crate) fn report_dropped(&self, records: u64) {
        if records > 0 {
            self.unwritten_records.fetch_sub(records, Relaxed);
            (self.notify)(ExportEvent::Dropped(records));
        }
    }

    /// Writes one file for each date. It keeps trying until `stop` is cancelled or the target is gone.
    async fn write<Row: Send>(
        &self,
        table: &'static Table<Row>,
        by_date: BTreeMap<Date, Vec<Row>>,
        stem: &str,
        share: f64,
        stop: &CancellationToken,
    ) -> Result<(), ExportError> {
        for (date, rows) in by_date {
            let path = path(table.name, date, stem);
            let count = rows.len();
            let mut metadata = self.metadata();
            metadata.push(("sample_share", share.to_string()));
            let file =
                spawn_blocking(move || table.encode(&rows, &metadata)).await.expect("the task does not panic")?;
            let mut failures = 0;
            while let Err(error) = self.store_in_own_target(&path, count, file.clone()).await {
                if !error.is_retried() || stop.is_cancelled() && failures + 1 >= FAILURES_MAX {
                    return Err(error);
                }
                (self.notify)(ExportEvent::Failed(&error));
                stop.run_until_cancelled(sleep(RETRY.after(failures))).await;
                failures = failures.saturating_add(1);
            }
        }
        Ok(())
    }

    async fn store_in_own_target(&self, path: &str, rows: usize, file: Bytes) -> Result<(), ExportError> {
        self.check_target().await?;
        self.store(path, rows, file, ID_FILE).await?;
        self.check_target().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(count: usize) -> WatchDecisionsResponse {
        WatchDecisionsResponse { claims: vec![ClaimRecord::default(); count], ..Default::default() }
    }

    #[test]
    fn records_wait_for_a_stalled_writer_until_they_reach_the_limit() {
        let (queue, mut waiting) = mpsc::channel(WAITING_MAX);
        let mut collected = Collected::default();
        assert_eq!(collected.hand_over(&queue), 0);
        assert!(waiting.is_empty(), "an interval without records takes no place in the queue");

        for _ in 0..10 {
            collected.add(claims(3));
            assert_eq!(collected.hand_over(&queue), 0);
        }
        assert_eq!(waiting.try_recv().expect("the first interval").records, 3);
        assert_eq!(collected.hand_over(&queue), 0);

        collected.add(claims(ROWS_MAX));
        assert_eq!(collected.hand_over(&queue), ROWS_MAX as u64);
        assert_eq!(collected.rows, 0);
        assert_eq!(waiting.try_recv().expect("the other nine intervals").records, 27);
    }
}
