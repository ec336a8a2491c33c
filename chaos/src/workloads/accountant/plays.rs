//! Plays in the recommended flow: a finished slate and a patient last report.

use andante_api::v1::{self, OutcomeStatus, ReversalStatus};

use super::{Accountant, books::OWNERS};
use crate::workloads::{
    caller::{Checked, equal},
    reports::{RETRY_MS, long_stream},
};

const SLATE_LENGTH: u32 = 10;

/// A placement that has not been reported yet.
#[derive(Default)]
pub(super) struct Play {
    token: Vec<u8>,
    owner: usize,
    price_micros: i64,
}

impl Accountant<'_> {
    /// Bills a few plays of a track and may reverse one. With a late window, one more play stays unreported.
    pub(super) async fn play_campaign(&mut self, track: &str, price_micros: i64, has_window: bool) -> Checked {
        for _ in 0..self.dice.within(1..=2) {
            let play = self.place(track, price_micros).await?;
            self.bill(&play).await?;
            // The money of a reversed play is not spent again.
            self.books.accounts[play.owner].unspent_micros -= price_micros;
            if self.dice.one_in(3) {
                self.reverse(&play).await?;
            }
        }
        if has_window {
            let play = self.place(track, price_micros).await?;
            self.late_plays.push(play);
        }
        Ok(())
    }

    /// Asks for slates that a track just misses, until it gets a placement.
    async fn place(&self, track: &str, price_micros: i64) -> Checked<Play> {
        let organic = |number| v1::Candidate { track_id: format!("organic-{number}"), relevance: 0.500_1 };
        let promoted = v1::Candidate { track_id: track.to_owned(), relevance: 0.5 };
        let mut request = v1::BuildSlateRequest {
            surface: "radio".into(),
            market: "SE".into(),
            candidates: (0..SLATE_LENGTH).map(organic).chain([promoted]).collect(),
            slate_length: SLATE_LENGTH,
            ..Default::default()
        };
        let mut play = Play::default();
        let attempt = async || {
            request.listener_id = self.new_name("listener");
            let reply = self.caller.get(&request).await?;
            let promoted = reply.tracks.into_iter().find_map(|track| Some((track.placement?, track.owner)));
            let Some((placement, owner)) = promoted else {
                return Ok(Err(format!("refused: {:?}, coverage: {:?}", reply.refused, reply.coverage)));
            };
            let owner = OWNERS.iter().position(|name| *name == owner).ok_or("a stranger has promoted the track")?;
            play = Play { token: placement.token, owner, price_micros: placement.price_micros.cast_signed() };
            Ok(Ok(()))
        };
        self.caller.expect(&format!("a placement of {track}"), Ok(()), attempt).await?;
        equal(&format!("the price of {track}"), &play.price_micros, &price_micros)?;
        Ok(play)
    }

    /// Reports a stream until the answer is final. An earlier attempt may have billed it.
    async fn report(&self, play: &Play) -> Checked<OutcomeStatus> {
        let events = vec![v1::OutcomeEvent { last: true, ..long_stream(&play.token) }];
        let request = v1::ReportRequest { events, patient: true, flush: false };
        loop {
            match self.caller.get(&request).await?.results.pop().unwrap_or_default().status() {
                OutcomeStatus::Unknown | OutcomeStatus::Unavailable => self.client.pause(RETRY_MS).await,
                OutcomeStatus::Duplicate => return Ok(OutcomeStatus::Billed),
                status => return Ok(status),
            }
        }
    }

    async fn bill(&mut self, play: &Play) -> Checked {
        let month = self.books.accounts[play.owner].month(&self.visit.month);
        month.due_micros += play.price_micros;
        month.paid_plays += u64::from(play.price_micros > 0);
        month.free_plays += u64::from(play.price_micros == 0);
        equal("the status of a play", &self.report(play).await?, &OutcomeStatus::Billed)
    }

    async fn reverse(&mut self, play: &Play) -> Checked {
        let month = self.books.accounts[play.owner].month(&self.visit.month);
        month.due_micros -= play.price_micros;
        month.reversed += 1;
        let request =
            v1::ReverseRequest { tokens: vec![play.token.clone()], reason: "fraud".into(), ..Default::default() };
        let status = async || Ok(self.caller.get(&request).await?.results.pop().unwrap_or_default().status());
        self.caller.expect("the status of a repeated reversal", ReversalStatus::Duplicate, status).await
    }

    /// The price of an owner's plays that are still to be reported.
    pub(super) fn silent_micros(&self, owner: usize) -> i64 {
        self.late_plays.iter().filter(|play| play.owner == owner).map(|play| play.price_micros).sum()
    }

    /// Asks for the statement before each late play. A paid play must keep its month from being final.
    pub(super) async fn report_late_plays(&mut self) -> Checked {
        for play in std::mem::take(&mut self.late_plays) {
            let statement = self.read_report(play.owner, &self.visit.month, v1::ReportDimension::Campaign).await?;
            let is_final = statement.summary.is_some_and(|summary| summary.is_final);
            if play.price_micros > 0 {
                equal("whether a month is final before its last paid play", &is_final, &false)?;
                if !super::today().starts_with(&self.visit.month) {
                    self.client.monitor.markers.hit("month-awaited-late-play");
                }
            } else if is_final {
                self.client.monitor.markers.hit("play-in-closed-month");
            }
            self.bill(&play).await?;
        }
        Ok(())
    }

    /// Without the token keys, a restored cluster accepts no token of the former one.
    pub(super) async fn lose_late_plays(&mut self) -> Checked {
        for play in std::mem::take(&mut self.late_plays) {
            equal(
                "the status of a token from before a restore",
                &self.report(&play).await?,
                &OutcomeStatus::InvalidToken,
            )?;
        }
        Ok(())
    }
}
