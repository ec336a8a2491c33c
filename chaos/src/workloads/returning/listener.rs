//! What a ranker stores about a listener. It knows only the replies that it has received, and its own clock.

use andante_api::v1;

use crate::{
    dice::Dice,
    workloads::campaigns::{ALBUM, ALBUM_CAP},
    world::client::Client,
};

const HELD_OUT_ONE_IN: u64 = 5;

pub(super) struct Listener {
    pub(super) id: String,
    pub(super) is_held_out: bool,
    /// Whether the album's plays go to a daily log, which is not read before the run ends.
    pub(super) is_silent: bool,
    history: Option<v1::PromotionHistory>,
}

impl Listener {
    /// A new listener. Half of them have a history, in which the album was used up two windows ago.
    pub(super) fn draw(client: &Client, dice: &Dice) -> Self {
        let mut listener = Self {
            id: format!("returning-{}", client.next_call()),
            is_held_out: dice.one_in(HELD_OUT_ONE_IN),
            is_silent: dice.one_in(2),
            history: dice.one_in(2).then(v1::PromotionHistory::default),
        };
        let (cap, window_ms) = ALBUM_CAP;
        for _ in 0..cap {
            listener.remember(ALBUM, client.now_ms() - 2 * window_ms);
        }
        listener
    }

    /// The history for the next request, if the ranker keeps one.
    pub(super) fn history(&self) -> Option<v1::PromotionHistory> {
        self.history.clone()
    }

    pub(super) fn remember(&mut self, campaign: &str, now_ms: u64) {
        if let Some(history) = &mut self.history {
            history.campaigns.push(campaign.to_owned());
            history.times_ms.push(now_ms);
        }
    }
}
