//! A listener who has reached the frequency caps of a paid campaign and of the opt-in, and must get neither again.

use andante_client::{Client, RankRequest};
use andante_tools::verify::{Findings, workload};
use anyhow::ensure;
use parking_lot::Mutex;

use super::{
    label::{AMPLE, FREQUENCY_CAP, OPT_IN_TRACK},
    ranker::{self, Call, Ranker},
};
use crate::real::wait::until;

pub(super) struct CappedListener {
    request: RankRequest,
    findings: Mutex<Findings>,
}

impl CappedListener {
    /// Plays both tracks to one listener as often as the caps allow.
    pub(super) async fn new(ranker: &Ranker, client: &Client) -> anyhow::Result<Self> {
        let request = play_both_tracks(ranker, client, FREQUENCY_CAP).await?;
        Ok(Self { request, findings: Mutex::default() })
    }

    /// Asks for another slate, and notes each placement as a wrong answer. Fails if the cluster does not answer.
    pub(super) async fn ask(&self, client: &Client) -> anyhow::Result<()> {
        for placement in ranker::slate(client, &self.request).await.map_err(anyhow::Error::msg)? {
            let note = format!("{}: a listener got a placement beyond the frequency cap", placement.campaign);
            self.findings.lock().wrong_answer(note);
        }
        Ok(())
    }

    /// Asks once more when a new listener gets both tracks, so that only the caps can keep them out of the slate.
    pub(super) async fn audit(&self, ranker: &Ranker, client: &Client) -> anyhow::Result<Findings> {
        play_both_tracks(ranker, client, 1).await?;
        until(async || self.ask(client).await).await?;
        Ok(self.findings.lock().clone())
    }
}

/// Returns the request of a listener who has had this many plays of both tracks. Each attempt has a new listener, because
/// the placements of a lost answer count towards the caps too.
async fn play_both_tracks(ranker: &Ranker, client: &Client, times: u32) -> anyhow::Result<RankRequest> {
    until(async || {
        let request = ranker.request([workload::name(AMPLE.start), OPT_IN_TRACK.into()]);
        for _ in 0..times {
            let play = ranker.play(client, &request, Call::Slate).await;
            ensure!(play.billed == 2, "a listener did not get both a paid and an opted-in track: {play:?}");
        }
        Ok(request)
    })
    .await
}
