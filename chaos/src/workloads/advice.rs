//! Reads the commands that the status prints after `next:`.

use andante_api::v1::{OperationKind, OperationSpec, explain_request::Subject};

/// What a command does.
#[derive(Debug, PartialEq)]
pub(super) enum Advice {
    /// It only shows something.
    Look,
    Explain(Subject),
    Operate(OperationSpec),
    AddNode,
    Finalize,
    Resume,
    /// It confirms the clock of the node at this position, or else of any node.
    ConfirmClock(Option<usize>),
    /// It gives an older cluster the defaults of a new one.
    SetUp,
}

/// Returns `None` for a command that the simulated operator does not know.
pub(super) fn parse(command: &str) -> Option<Advice> {
    let words: Vec<&str> = command.strip_prefix("andante ")?.split(' ').collect();
    let operate = |kind: OperationKind, shard: &str, node: &str| {
        let spec = OperationSpec {
            kind: kind.into(),
            shard: shard.parse().ok()?,
            node_id: node.parse().ok()?,
            ..Default::default()
        };
        Some(Advice::Operate(spec))
    };
    match words[..] {
        ["cluster", "status", ..]
        | ["cluster", "ops", "show", _]
        | ["campaign", "list", ..]
        | ["feed", "status"]
        | [.., "--help"]
        | ["cluster", "explain", "shard", "directory"] => Some(Advice::Look),
        ["cluster", "explain", "shard", shard] => Some(Advice::Explain(Subject::Shard(shard.parse().ok()?))),
        ["cluster", "explain", "node", node] => Some(Advice::Explain(Subject::NodeId(node.parse().ok()?))),
        ["cluster", "rebalance"] => operate(OperationKind::Rebalance, "0", "0"),
        ["cluster", "drain", node] => operate(OperationKind::Drain, "0", node),
        ["cluster", "replace", node] => operate(OperationKind::Replace, "0", node),
        ["cluster", "uncordon" | "end-maintenance", node] => operate(OperationKind::Uncordon, "0", node),
        ["cluster", "transfer", shard, "--to", node] => operate(OperationKind::Transfer, shard, node),
        // The client that has begun the restore repeats it until it is complete.
        ["backup", "restore", ..] => Some(Advice::Look),
        // Only a plan with a disaster needs backups, and its service runs from the start.
        ["backup", "run", _] => Some(Advice::Look),
        ["cluster", "resume"] => Some(Advice::Resume),
        ["cluster", "finalize"] => Some(Advice::Finalize),
        ["cluster", "setup"] => Some(Advice::SetUp),
        ["access", "join-token"] => Some(Advice::AddNode),
        ["server", "confirm-clock"] => Some(Advice::ConfirmClock(None)),
        ["server", "confirm-clock", "--addr", address] => {
            let number: usize = address.strip_prefix("node-")?.split_once(':')?.0.parse().ok()?;
            Some(Advice::ConfirmClock(number.checked_sub(1)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_understood_completely_or_not_at_all() {
        let spec = OperationSpec { kind: OperationKind::Transfer.into(), shard: 3, node_id: 2, ..Default::default() };
        assert_eq!(parse("andante cluster transfer 3 --to 2"), Some(Advice::Operate(spec)));
        assert_eq!(parse("andante server confirm-clock --addr node-2:7400"), Some(Advice::ConfirmClock(Some(1))));
        for unknown in ["andante cluster drain 2 --force", "andante cluster drain two", "andante cluster repair"] {
            assert_eq!(parse(unknown), None, "{unknown}");
        }
    }
}
