//! Checks that the times of a file are plausible, and that its rows have come together as whole requests.

use std::collections::{HashMap, HashSet};

use andante_base::words::{counted, lengths, moment};
use andante_campaign::traffic::HOUR_MS;

use super::{
    Recording,
    columns::ONLY_LISTENS,
    rhythm::{self, TRICKLE_ONE_IN},
};
use crate::market::{FLIGHT_MAX_MS, FLIGHT_MIN_MS, visit::Request};

/// Rows of one listener that are this close, and have different tracks, are probably pieces of one request.
const PIECES_WITHIN_MS: u64 = 100;
/// A file is refused if more than this share of it is grouped wrongly. Otherwise it gets a warning.
const WRONG_ONE_IN: usize = 10;
/// A time that has kept at most seven digits is a multiple of this.
const ROUNDED_MS: u64 = 1_000_000;
/// At most this share of the requests, at the start or at the end of a file, can count as strays.
const STRAY_ONE_IN: usize = 200;
/// Strays may lie this share of the file's time away from the other requests, which raises the budgets by as much.
const STRAY_GAP_ONE_IN: u64 = 12;

/// Where a row is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    /// The position of its file, if there are several.
    pub(super) part: Option<usize>,
    pub(super) word: &'static str,
    pub(super) number: u64,
}

/// Where the requests came from, in the order in which they were read.
#[derive(Default)]
pub(super) struct Origins {
    pub(super) parts: Vec<String>,
    /// The first row of each request, and whether only their time has joined its rows.
    requests: Vec<(Place, bool)>,
    /// The first row that repeats a track in such a request, and the number of those rows.
    repeats: Option<(Place, usize)>,
}

impl Origins {
    pub(super) fn add_request(&mut self, place: Place, is_joined_by_time: bool) {
        self.requests.push((place, is_joined_by_time));
    }

    pub(super) fn note_repeat(&mut self, request: usize, place: Place) {
        if self.requests[request].1 {
            self.repeats.get_or_insert((place, 0)).1 += 1;
        }
    }

    /// Returns the doubts that are too small for a refusal.
    pub(super) fn check(&self, recording: &Recording) -> Result<Vec<String>, String> {
        let requests = &recording.requests;
        let mut in_order = Vec::from_iter(0..requests.len());
        in_order.sort_by_key(|at| requests[*at].now_ms);
        let (first, last) = in_order.first().zip(in_order.last()).ok_or("the file has no request with candidates")?;
        let candidates: usize = requests.iter().map(|request| request.candidates.len()).sum();
        let remedy = request_id_remedy(recording);
        if candidates < 2 * requests.len() && self.requests.iter().any(|(_, is_joined_by_time)| *is_joined_by_time) {
            let place = self.of(requests.iter().position(|request| request.candidates.len() == 1).unwrap_or(0));
            return Err(format!(
                "{place}: most requests have only one track, as this one has. {remedy}. {ONLY_LISTENS}"
            ));
        }
        self.check_times(requests, *first, *last)?;
        self.check_gaps(requests, &in_order)?;

        let mut doubts = Vec::new();
        let pieces = self.pieces(requests, &in_order).map(|(place, count)| {
            let what = format!(
                "{} with other tracks than their listener had a moment earlier",
                counted(count as u64, "request")
            );
            (
                place,
                count * WRONG_ONE_IN > requests.len(),
                format!("there are {what}, so one request may have been split"),
            )
        });
        let repeats = self.repeats.map(|(place, count)| {
            let what =
                format!("{} with a track that their listener has at the same time", counted(count as u64, "row"));
            (
                place,
                count * WRONG_ONE_IN > candidates,
                format!("there are {what}, so several requests may have been joined"),
            )
        });
        for (place, is_frequent, what) in pieces.into_iter().chain(repeats) {
            if is_frequent {
                return Err(format!("{}: {what}. {remedy}", self.shown(place)));
            }
            doubts.push(format!("From {} on, {what}. {remedy}.", self.shown(place)));
        }
        Ok(doubts)
    }

    fn check_times(&self, requests: &[Request], first: usize, last: usize) -> Result<(), String> {
        let times = HashSet::<u64>::from_iter(requests.iter().map(|request| request.now_ms));
        if requests.len() > 2 * times.len() && times.iter().all(|ms| *ms > 0 && ms.is_multiple_of(ROUNDED_MS)) {
            let why =
                format!("all times end in six zeros, as {} does, so they have lost digits", requests[first].now_ms);
            return Err(format!("{}: {why}. Export the requests again with whole milliseconds", self.of(first)));
        }
        if !(FLIGHT_MIN_MS..=FLIGHT_MAX_MS).contains(&(requests[last].now_ms - requests[first].now_ms)) {
            let [from, to] = [first, last].map(|at| format!("{} ({})", moment(requests[at].now_ms), self.of(at)));
            let rule = format!("the requests must span {}", lengths(FLIGHT_MIN_MS, FLIGHT_MAX_MS));
            return Err(format!(
                "{rule}, but they go from {from} to {to}. Correct these times, or export another period"
            ));
        }
        Ok(())
    }

    /// Budgets are scaled to the time from the first request to the last. A time without traffic would therefore let the
    /// campaigns spend its budgets on the other requests.
    fn check_gaps(&self, requests: &[Request], in_order: &[usize]) -> Result<(), String> {
        let times_ms = Vec::from_iter(in_order.iter().map(|at| requests[*at].now_ms));
        let time_ms = |at: usize| times_ms[at];
        let gap_max_ms = rhythm::gap_max_ms(&times_ms);
        let refusal = |what: &str, from: usize, to: usize| {
            let [from, to] = [from, to].map(|at| format!("{} ({})", moment(time_ms(at)), self.of(in_order[at])));
            Err(format!(
                "there are {what} between {from} and {to}, so the campaigns would spend that time's budgets on the other \
                 requests. Remove stray rows, or replay each period by itself"
            ))
        };
        let last = in_order.len() - 1;
        let strays_max = in_order.len() / STRAY_ONE_IN;
        let stray_gap_max_ms = ((time_ms(last) - time_ms(0)) / STRAY_GAP_ONE_IN).clamp(HOUR_MS, gap_max_ms);
        for at in 1..=last {
            let is_beside_strays = at.min(in_order.len() - at) <= strays_max;
            let allowed_ms = if is_beside_strays { stray_gap_max_ms } else { gap_max_ms };
            if time_ms(at) - time_ms(at - 1) > allowed_ms {
                return refusal("no requests", at - 1, at);
            }
        }
        let mut busiest = 0;
        for from in 0..=last {
            while from + busiest <= last && time_ms(from + busiest) - time_ms(from) <= gap_max_ms {
                busiest += 1;
            }
        }
        let trickle = busiest / TRICKLE_ONE_IN;
        for to in trickle..=last {
            if time_ms(to) - time_ms(to - trickle) > gap_max_ms {
                return refusal("hardly any requests", to - trickle, to);
            }
        }
        Ok(())
    }

    /// The first request that looks like a further piece of an earlier one, and the number of such requests.
    fn pieces(&self, requests: &[Request], in_order: &[usize]) -> Option<(Place, usize)> {
        let mut latest: HashMap<(usize, usize), &Request> = HashMap::new();
        let mut pieces = None;
        for at in in_order.iter().copied().filter(|at| self.requests[*at].1) {
            let request = &requests[at];
            let Some(previous) = latest.insert((request.listener, request.surface), request) else { continue };
            if request.now_ms - previous.now_ms <= PIECES_WITHIN_MS {
                let tracks = HashSet::<u32>::from_iter(previous.candidates.iter().map(|candidate| candidate.track));
                if request.candidates.iter().all(|candidate| !tracks.contains(&candidate.track)) {
                    pieces.get_or_insert((self.requests[at].0, 0)).1 += 1;
                }
            }
        }
        pieces
    }

    fn of(&self, request: usize) -> String {
        self.shown(self.requests[request].0)
    }

    fn shown(&self, Place { part, word, number }: Place) -> String {
        part.map_or_else(|| format!("{word} {number}"), |part| format!("{word} {number} of {}", self.parts[part]))
    }
}

fn request_id_remedy(recording: &Recording) -> String {
    let remedy = "The rows of a request need the same time, or else a column request_id";
    let ignored = Vec::from_iter(recording.contents.ignored_columns.iter().map(String::as_str));
    if ignored.is_empty() {
        return remedy.to_owned();
    }
    format!("{remedy}. If one of the columns {} has that id, add --map-column HEADER=request_id", ignored.join(", "))
}
