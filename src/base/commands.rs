//! Builds the book's commands with today's meaning.
//!
//! A command without one of its switches keeps the meaning that it had in an older log, so a new command sets all of them.

use std::collections::BTreeMap;

use andante_campaign::proto::{
    Caller, Content, Delete, Outcome, OwnerCommand, SetState, Settle, State, Update, command::Kind,
    owner_command::Command,
};

use crate::records::SurfaceList;

/// The command for outcomes, with the names of their surfaces.
pub fn settle(outcomes: Vec<Outcome>, now_ms: u64, surfaces: &SurfaceList) -> Settle {
    let mut used = BTreeMap::new();
    for outcome in &outcomes {
        if let Some(name) = surfaces.name(outcome.surface) {
            used.entry(outcome.surface).or_insert_with(|| name.to_owned());
        }
    }
    Settle {
        outcomes,
        now_ms,
        surfaces: used,
        one_play: true,
        overflows: true,
        archives: true,
        pages_plays: true,
        by_period: true,
        by_surface: true,
    }
}

/// The command for a change of settings.
pub fn settings_change(update: Update) -> Command {
    Command::Update(Update { keeps_plan: true, recalls: true, keeps_terms: true, ..update })
}

/// The command for a change of state.
pub fn state_change(set: SetState) -> Command {
    if set.state() != State::Deleting {
        return Command::SetState(SetState { remember_unchanged: true, keeps_plan: true, ..set });
    }
    let SetState { request_id, name, expected_revision, expected_incarnation, now_ms, .. } = set;
    Command::Delete(Delete { request_id, name, expected_revision, expected_incarnation, now_ms, keeps_terms: true })
}

/// The caller of a change, as a command names it.
pub fn caller(caller: &Caller) -> Caller {
    let is_bound = !caller.owners.is_empty();
    Caller { locks_pause: !is_bound, spares_ledgers: is_bound, describes: true, ..caller.clone() }
}

/// A command of an owner, with what the owner asked for.
pub fn owner_command(content: Option<Content>, caller: Option<&Caller>, command: Command) -> Kind {
    Kind::Owner(OwnerCommand { content, command: Some(command), caller: caller.map(self::caller) })
}
