//! Devices that go offline. Their outcomes come from just after the hold time until beyond the end of the late window,
//! so they meet closed allowances and the archive. Each outcome is sent three times.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OutcomeKind};

use super::reports::{SHORT_MS, event, long_stream, report};
use crate::world::client::{Client, Stage};

/// The longest pause before an outcome is sent for the third time. The allowance often moves to the archive meanwhile.
const REPEATED_MS: u64 = 30_000;
/// The skew margin and the rounding of a window's end, and some time beyond them.
const BEYOND_MS: u64 = 10_000;

/// Reports a play after this delay. Some devices have released or billed the token before they go offline.
pub(super) async fn play(client: Arc<Client>, placement: v1::Placement, delay_ms: u64) {
    let dice = &client.dice;
    let token = &placement.token;
    let stream = v1::OutcomeEvent { last: dice.one_in(2), ..long_stream(token) };
    let ended_short = v1::OutcomeEvent { last: true, ..event(token, OutcomeKind::Skip, SHORT_MS) };
    let earlier = [event(token, OutcomeKind::NotUsed, 0), ended_short, stream.clone()];
    let earlier_ms = if dice.one_in(3) { dice.within(0..=delay_ms) } else { 0 };
    if dice.one_in(4)
        && let Some(_under_way) = wake_after(&client, earlier_ms).await
    {
        report(&client, dice.pick(&earlier)).await;
    }
    if let Some(_under_way) = wake_after(&client, delay_ms - earlier_ms).await {
        if dice.one_in(2) {
            tokio::join!(report(&client, &stream), report(&client, &stream));
        } else {
            report(&client, &stream).await;
            report(&client, &stream).await;
        }
    }
    repeat(client.clone(), stream, dice.within(0..=REPEATED_MS)).await;
}

/// Reports an event again after this delay.
pub(super) async fn repeat(client: Arc<Client>, event: v1::OutcomeEvent, delay_ms: u64) {
    if let Some(_under_way) = wake_after(&client, delay_ms).await {
        report(&client, &event).await;
    }
}

/// The time until a random moment between a placement's expiry and a little after the end of its late window. The
/// window counts from the expiry of the allowance's last token.
pub(super) fn delay_ms(client: &Client, placement: &v1::Placement) -> u64 {
    let load = &client.plan.load;
    let settings = &client.plan.settings;
    let hold_ms = placement.expires_ms.saturating_sub(client.now_ms()).min(load.hold_ms);
    hold_ms + client.dice.within(0..=settings.allowance_life_max_ms + load.late_window_ms + BEYOND_MS)
}

/// Sleeps, and then begins work as [`Client::begin`] does. A run does not wait for a sleeping device, so the result is
/// `None` if the clients have finished meanwhile.
pub(super) async fn wake_after(client: &Client, delay_ms: u64) -> Option<Arc<()>> {
    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    (client.stage.now() < Stage::Finished).then(|| client.begin())
}
