//! Events for [`Client::report`](super::Client::report) and [`OutcomeBatcher`](super::OutcomeBatcher).
//!
//! Each function takes the token of a placement. End every placement with [`played`], [`skipped`] or [`not_used`].
//! Otherwise the money of a placement that does not bill stays reserved until its token expires.

use std::time::Duration;

use andante_api::v1::{OutcomeEvent, OutcomeKind};

/// The track was shown to the listener or started playing.
pub fn impression(token: &[u8]) -> OutcomeEvent {
    event(token, OutcomeKind::Impression, Duration::ZERO)
}

/// The track is still playing. This bills a stream as soon as the play is long enough.
pub fn playing(token: &[u8], so_far: Duration) -> OutcomeEvent {
    event(token, OutcomeKind::Stream, so_far)
}

/// The play is over. This is its last report, so the money is freed at once if the play does not bill.
pub fn played(token: &[u8], total: Duration) -> OutcomeEvent {
    OutcomeEvent { last: true, ..event(token, OutcomeKind::Stream, total) }
}

/// The listener ended the play with a skip. This is its last report, and a play that was long enough still bills.
pub fn skipped(token: &[u8], total: Duration) -> OutcomeEvent {
    OutcomeEvent { last: true, ..event(token, OutcomeKind::Skip, total) }
}

/// The listener saved the track to their collection.
pub fn saved(token: &[u8]) -> OutcomeEvent {
    event(token, OutcomeKind::Save, Duration::ZERO)
}

/// The track was never played. Its money is freed, and it does not count toward the frequency cap.
pub fn not_used(token: &[u8]) -> OutcomeEvent {
    event(token, OutcomeKind::NotUsed, Duration::ZERO)
}

/// Marks the listener of a play as new to the track's artist. Pass it [`playing`], [`played`] or [`skipped`].
pub fn by_new_listener(play: OutcomeEvent) -> OutcomeEvent {
    OutcomeEvent { new_listener: true, ..play }
}

fn event(token: &[u8], kind: OutcomeKind, length: Duration) -> OutcomeEvent {
    let stream_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    OutcomeEvent { token: token.to_vec(), kind: kind.into(), stream_ms, last: false, new_listener: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_play_is_a_last_report() {
        let token = &[7][..];
        let length = Duration::from_secs(12);
        for (event, expected) in [
            (impression(token), (OutcomeKind::Impression, 0, false)),
            (playing(token, length), (OutcomeKind::Stream, 12_000, false)),
            (played(token, length), (OutcomeKind::Stream, 12_000, true)),
            (played(token, Duration::MAX), (OutcomeKind::Stream, u64::MAX, true)),
            (skipped(token, length), (OutcomeKind::Skip, 12_000, true)),
            (saved(token), (OutcomeKind::Save, 0, false)),
            (not_used(token), (OutcomeKind::NotUsed, 0, false)),
        ] {
            assert_eq!((event.kind(), event.stream_ms, event.last), expected);
            assert_eq!(event.token, token);
            assert!(!event.new_listener && by_new_listener(event).new_listener);
        }
    }
}
