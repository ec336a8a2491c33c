//! An owner's edit or read of a campaign: its calls until the outcome is known, and the operations that the answers
//! amount to.

use std::time::Duration;

use andante_api::{reason, v1};
use prost_types::FieldMask;
use tonic::Status;
use tonic_types::StatusExt as _;

use super::campaigns;
use crate::{
    events::ClientEvent,
    linearizability::{Action, Attempts, Observation, Operation, Outcome, Refusal, State, Version},
    world::{
        TICK,
        client::{Client, Stage},
    },
};

const DEADLINE: Duration = Duration::from_secs(3);
/// Mean pause before an edit with an unknown outcome is repeated.
const RETRY_MS: u64 = 500;
/// Calls for one edit, at most; all are over within a minute.
const TRIES_MAX: u32 = 12;
/// A call may be applied this long after its deadline.
const LATE_MS: u64 = 2_000;

/// An edit or a read of a campaign.
pub(super) struct Edit {
    /// Its name.
    pub(super) name: String,
    /// What; the expected version is that of the etag.
    pub(super) action: Action,
    /// Of a read, or empty.
    pub(super) etag: String,
    /// Makes it safe to repeat; may be empty.
    pub(super) request_id: String,
}

impl Edit {
    /// An edit that may be repeated until its outcome is known, whatever the campaign's version.
    pub(super) fn repeatable(client: &Client, name: &str, action: Action) -> Self {
        Self { name: name.to_owned(), action, etag: String::new(), request_id: format!("edit-{}", client.next_call()) }
    }
}

/// The answer to a call.
struct Answer {
    at_ms: u64,
    outcome: Outcome,
    /// Of what was shown.
    etag: String,
    /// Another call may succeed.
    try_again: bool,
}

/// How long a client repeats an edit with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retries {
    /// After some calls.
    Bounded,
    /// At the stage `Quiet`, which has no new work.
    UntilQuiet,
}

/// Repeats the call until its outcome is known or the client gives up, and reports the operations to the monitor.
/// Returns the outcome, and the etag of the campaign that the answer showed.
pub(super) async fn execute(client: &Client, edit: &Edit, retries: Retries) -> (Outcome, String) {
    let repeats = !edit.request_id.is_empty();
    let who = client.position as u32 + 1;
    let name = edit.name.clone();
    let mut attempts = match repeats {
        true => Attempts::new(who, name, edit.action),
        false => Attempts::without_request_id(who, name, edit.action),
    };
    let mut further = Vec::new();
    let mut last = (Outcome::Unknown, String::new());
    // Of a deleted campaign the cluster remembers for so long what it has done. A later repetition would do it again.
    let remembered_ms = client.true_ms() + client.plan.settings.retry_window_ms;
    for tries in 1_u32.. {
        // The hosts play a tick one after the other, so their times within it say nothing about the order of events.
        let called = client.true_ms() - client.true_ms() % TICK.as_millis() as u64;
        attempts.called(called);
        let mut answers = if repeats && client.dice.chance(client.plan.load.duplicated) {
            let (one, two) = tokio::join!(attempt(client, edit), attempt(client, edit));
            vec![one, two]
        } else {
            vec![attempt(client, edit).await]
        };
        // Of two equal calls the applied one counts. If neither was acknowledged as applied, one with an unknown
        // outcome counts.
        answers.sort_by_key(|answer| match answer.outcome {
            Outcome::Shown(_) | Outcome::Gone => (0, answer.at_ms),
            Outcome::Unknown => (1, answer.at_ms),
            Outcome::Refused(_) => (2, answer.at_ms),
        });
        let mut answers = answers.into_iter();
        let Some(first) = answers.next() else { break };
        further.extend(answers.filter_map(|answer| evidence(who, edit, called, &answer)));
        if first.outcome != Outcome::Unknown {
            attempts.answered(first.at_ms, first.outcome);
        }
        last = (first.outcome, first.etag);
        let may_retry = match retries {
            Retries::Bounded => {
                let end_ms = client.true_ms() + RETRY_MS + DEADLINE.as_millis() as u64 + LATE_MS;
                tries < TRIES_MAX && end_ms < remembered_ms
            }
            Retries::UntilQuiet => client.stage.now() < Stage::Quiet,
        };
        if !first.try_again || !repeats || !may_retry {
            break;
        }
        client.pause(RETRY_MS).await;
    }
    for operation in attempts.into_operations().into_iter().chain(further) {
        client.monitor.client_event(&ClientEvent::Operation(&operation));
    }
    last
}

/// What the answer to the second of two equal calls proves: the campaign that it showed existed, and the reason of a
/// refusal was true.
fn evidence(client: u32, edit: &Edit, called: u64, answer: &Answer) -> Option<Operation> {
    let action = match answer.outcome {
        Outcome::Shown(_) => Action::Read,
        Outcome::Refused(_) => edit.action,
        Outcome::Gone | Outcome::Unknown => return None,
    };
    let campaign = edit.name.clone();
    let outcome = answer.outcome;
    let returned = Some(answer.at_ms);
    Some(Operation { client, campaign, called, returned, action, outcome, has_request_id: action != Action::Read })
}

async fn attempt(client: &Client, edit: &Edit) -> Answer {
    let answer = call(client, edit).await;
    let at_ms = client.true_ms();
    let (outcome, etag, try_again) = match answer {
        Ok(Some(campaign)) => match observation(&campaign) {
            Some(observation) => (Outcome::Shown(observation), campaign.etag, false),
            None => {
                client.monitor.broken(
                    "linearizable",
                    format!("an answer shows an impossible campaign: {campaign:?}"),
                    at_ms,
                );
                (Outcome::Unknown, String::new(), false)
            }
        },
        Ok(None) => (Outcome::Gone, String::new(), false),
        Err(status) => {
            let (outcome, try_again) = outcome_of_error(&status);
            (outcome, String::new(), try_again)
        }
    };
    Answer { at_ms, outcome, etag, try_again }
}

/// The outcome of an error, and whether another call may succeed.
fn outcome_of_error(status: &Status) -> (Outcome, bool) {
    let info = status.get_details_error_info();
    let Some(info) = info else { return (Outcome::Unknown, true) };
    match info.reason.as_str() {
        reason::GONE => (Outcome::Gone, false),
        reason::NOT_FOUND => (Outcome::Refused(Refusal::NotFound), false),
        reason::ALREADY_EXISTS => (Outcome::Refused(Refusal::AlreadyExists), false),
        reason::STALE_ETAG => (Outcome::Refused(Refusal::StaleEtag), false),
        reason::WRONG_STATE => (Outcome::Refused(Refusal::WrongState), false),
        reason::UNAVAILABLE | reason::DRAINING | reason::OVERLOADED | reason::DEADLINE => {
            (Outcome::Refused(Refusal::Other), true)
        }
        reason::UNKNOWN_FATE | reason::INTERNAL | reason::BROKEN_CALL => (Outcome::Unknown, true),
        _ => (Outcome::Refused(Refusal::Other), false),
    }
}

fn observation(campaign: &v1::Campaign) -> Option<Observation> {
    let version = Version::from_wire(campaign.incarnation, &campaign.etag)?;
    let spec = campaign.spec.as_ref()?;
    let state = match campaign.state() {
        v1::CampaignState::Active => State::Active,
        v1::CampaignState::Paused => State::Paused,
        v1::CampaignState::Ended => State::Ended,
        v1::CampaignState::Deleting => State::Deleting,
        v1::CampaignState::Unspecified => return None,
    };
    Some(Observation { version, budget_micros: spec.budget_micros, price_micros: spec.price_micros, state })
}

/// The campaign as it was answered; `None`: it is gone.
async fn call(client: &Client, edit: &Edit) -> Result<Option<v1::Campaign>, Status> {
    let Edit { name, action, etag, request_id } = edit;
    let name = name.clone();
    let etag = etag.clone();
    let request_id = request_id.clone();
    let answer = match *action {
        Action::Create { budget_micros, price_micros } => {
            let spec = v1::CampaignSpec { budget_micros, price_micros, ..campaigns::spec(client, &name, 1) };
            let request = v1::CreateCampaignRequest { request_id, spec: Some(spec) };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::Read => {
            let request = v1::GetCampaignRequest { name, ..Default::default() };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::Update { budget_micros, price_micros, .. } => {
            let named = [("budget_micros", budget_micros), ("price_micros", price_micros)];
            let paths = named.iter().filter(|(_, micros)| micros.is_some()).map(|(path, _)| (*path).to_owned());
            let request = v1::UpdateCampaignRequest {
                request_id,
                spec: Some(v1::CampaignSpec {
                    name,
                    budget_micros: budget_micros.unwrap_or_default(),
                    price_micros: price_micros.unwrap_or_default(),
                    ..Default::default()
                }),
                update_mask: Some(FieldMask { paths: paths.collect() }),
                etag,
                ..Default::default()
            };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::Pause { .. } => {
            let request = v1::PauseCampaignRequest { name, etag, request_id };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::Resume { .. } => {
            let request = v1::ResumeCampaignRequest { name, etag, request_id };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::End { .. } => {
            let request = v1::EndCampaignRequest { name, etag, request_id };
            client.call(DEADLINE, &request).await?.campaign
        }
        Action::Delete { .. } => {
            let request = v1::DeleteCampaignRequest { name, etag, request_id, accepted_loss_micros: None };
            client.call(DEADLINE, &request).await?.campaign
        }
    };
    Ok(answer)
}
