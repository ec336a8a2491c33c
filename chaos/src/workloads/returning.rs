//! A few listeners come back so often that they reach the frequency cap of an album. A second campaign, the runner-up,
//! competes for the same places with a lower boost.

mod listener;
mod request;

use std::sync::Arc;

use andante_api::v1::{self, OutcomeKind};

use self::listener::Listener;
pub use self::request::COST_MAX;
use super::{
    campaigns::{self, ALBUM, RUNNER_UP},
    proposals, reports,
    scores::{self, DEADLINE},
};
use crate::{
    dice::Dice,
    events::{ClientEvent, Compared, RETURNING_SURFACE},
    world::client::{Client, Stage},
};

/// The listeners of one client.
const LISTENERS: usize = 6;
/// After one visit in this many, a new listener replaces the visitor. A listener then outlasts several allowances.
const LEAVES_ONE_IN: u64 = 12;
const NOT_USED_ONE_IN: u64 = 8;
/// More than a run can deliver, so that pacing holds neither campaign back.
const DELIVERIES: u64 = 100_000;

/// The task of each client, in plans with returning listeners.
pub(super) async fn listen(client: Arc<Client>) {
    let pause_ms = client.plan.load.returning_pause_ms;
    if pause_ms == 0 {
        return;
    }
    if client.position == 0 {
        create_campaigns(&client).await;
    }
    client.until(Stage::Faults).await;
    let dice = Dice::new(client.plan.seed, &format!("returning to {}", client.name));
    let ranker = Ranker { client: &client, dice: &dice };
    let mut listeners: Vec<Listener> = (0..LISTENERS).map(|_| Listener::draw(&client, &dice)).collect();
    while client.stage.now().has_new_work() {
        let listener = &mut listeners[dice.below(LISTENERS)];
        ranker.visit(listener).await;
        if dice.one_in(LEAVES_ONE_IN) {
            *listener = Listener::draw(&client, &dice);
        }
        client.pause(pause_ms).await;
    }
}

async fn create_campaigns(client: &Client) {
    for (name, boost_cap) in request::BOOST_CAPS {
        let spec = v1::CampaignSpec {
            boost_cap,
            hold_ms: andante_campaign::limits::HOLD_MIN_MS,
            late_window_ms: Some(if name == ALBUM { client.plan.load.late_window_ms } else { 0 }),
            ..campaigns::spec(client, name, DELIVERIES)
        };
        campaigns::create_one(client, spec).await;
    }
}

struct Ranker<'a> {
    client: &'a Arc<Client>,
    dice: &'a Dice,
}

impl Ranker<'_> {
    async fn visit(&self, listener: &mut Listener) {
        let _under_way = self.client.begin();
        let node = *self.dice.pick(&self.client.nodes);
        let request = request::draw(self.dice, listener);
        match self.dice.within(0..=6) {
            0 => self.propose(listener, node, request).await,
            1..=3 => self.compare(listener, node, request).await,
            _ => drop(self.build(listener, node, request).await),
        }
    }

    async fn build(
        &self,
        listener: &mut Listener,
        node: usize,
        mut request: v1::BuildSlateRequest,
    ) -> Option<v1::BuildSlateResponse> {
        request.history = listener.history();
        let reply = scores::build_once(self.client, node, &request).await.ok()?;
        self.play(listener, reply.placements().chain(&reply.held_out));
        Some(reply)
    }

    /// Asks one node for the same slate with and without the album's tracks, in random order.
    async fn compare(&self, listener: &mut Listener, node: usize, request: v1::BuildSlateRequest) {
        let mut control = request.clone();
        control.candidates.retain(|candidate| campaigns::of_track(&candidate.track_id) != Some(ALBUM));
        let called_ms = self.client.true_ms();
        let with_album;
        let without_album;
        if self.dice.one_in(2) {
            with_album = self.build(listener, node, request).await;
            without_album = self.build(listener, node, control).await;
        } else {
            without_album = self.build(listener, node, control).await;
            with_album = self.build(listener, node, request).await;
        }
        let (Some(with_album), Some(without_album)) = (&with_album, &without_album) else { return };
        // A node that is close to the deadline need not give the next bid its turn.
        if u128::from(self.client.true_ms() - called_ms) < DEADLINE.as_millis() / 2 {
            self.client.monitor.client_event(&ClientEvent::Compared(Compared { node, with_album, without_album }));
        }
    }

    /// Sends one proposal twice. The second call finds the placements of the first one in the history.
    async fn propose(&self, listener: &mut Listener, node: usize, request: v1::BuildSlateRequest) {
        let mut request = proposals::with_own_slate(self.dice, request);
        // The oracle `listener-cost` cannot tell what the hold-outs of a proposal would have cost.
        request.surface = format!("{RETURNING_SURFACE}-proposals");
        let Ok(scored) = scores::score_once(self.client, node, &request).await else { return };
        let mut finish = proposals::propose(self.dice, &request, &scored);
        for _ in 0..2 {
            finish.slate = Some(v1::BuildSlateRequest { history: listener.history(), ..request.clone() });
            let node = *self.dice.pick(&self.client.nodes);
            if let Ok(reply) = scores::finish_once(self.client, node, &finish).await {
                self.play(listener, reply.placements().chain(&reply.held_out));
            }
        }
    }

    /// Releases a few placements. The listener plays the others, and the ranker remembers them.
    fn play<'a>(&self, listener: &mut Listener, placements: impl IntoIterator<Item = &'a v1::Placement>) {
        for placement in placements {
            if !placement.hold_out && self.dice.one_in(NOT_USED_ONE_IN) {
                self.report(reports::event(&placement.token, OutcomeKind::NotUsed, 0));
                continue;
            }
            listener.remember(&placement.campaign, self.client.now_ms());
            if !listener.is_silent || placement.campaign == RUNNER_UP {
                self.report(reports::long_stream(&placement.token));
            }
        }
    }

    fn report(&self, event: v1::OutcomeEvent) {
        let client = self.client.clone();
        let under_way = client.begin();
        tokio::spawn(async move {
            let _under_way = under_way;
            reports::report(&client, &event).await;
        });
    }
}
