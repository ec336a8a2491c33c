//! The result of a replay in a sentence, and beside it what can change that result by a tenth.

use andante_base::words::counted;
use andante_formats::value::{money_text, percent, rounded_micros};

use super::{AtLimit, reached_by_impatient};
use crate::market::Options;

/// With fewer billed plays, chance alone changes their number by a tenth.
const PLAYS_MIN: u64 = 100;

pub(super) fn sentences(at: &AtLimit, options: &Options) -> Vec<String> {
    let Some(recording) = &options.recording else { return Vec::new() };
    let limit = percent::<2>(at.cost_limit);
    let whose = if recording.campaigns.is_empty() { "invented campaigns" } else { "your campaigns" };
    let requests = counted(recording.requests(), "request");
    if at.billed == 0 {
        let answer = format!("At a limit of {limit} on listener cost, {whose} bill no play in these {requests}.");
        return vec![answer, "The assumptions below may say why.".to_owned()];
    }
    let has_range = at.low_micros() < at.revenue_micros;
    let delivery = format!("{}{}", if has_range { "up to " } else { "" }, percent::<0>(at.delivered));
    let mut sentences = vec![format!(
        "At a limit of {limit} on listener cost, {whose} would pay {} for these {requests}, which is {delivery} of their \
         budgets for this time.",
        at.revenue(" to ")
    )];
    if let Some(note) = recording.moved_note() {
        let moved = at.campaigns.iter().filter(|campaign| recording.moved.contains(&campaign.name));
        let paid = money_text(rounded_micros(moved.map(|campaign| campaign.revenue_micros).sum()));
        let is_all = recording.moved.len() == recording.campaigns.len();
        sentences.push(if is_all { note } else { format!("{note} Together they pay up to {paid}.") });
    }
    if let Some(reached) = reached_by_impatient(options).filter(|_| has_range) {
        sentences.push(format!(
            "Promoted tracks usually take a slate's last positions. At the high end of the range, every listener gets there, \
             and at the low end {} do. All other figures are for the high end. To narrow the range, add a column \
             stream_chance with the share of your slates whose last track is streamed for 30 seconds.",
            percent::<0>(reached)
        ));
    }
    if at.billed < PLAYS_MIN {
        let plays = counted(at.billed, "billed play");
        sentences.push(format!("This rests on only {plays}, so chance can change it by much. Replay more requests."));
    }
    sentences
}
