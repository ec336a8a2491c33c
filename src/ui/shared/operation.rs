//! Reads operations and plans from a cluster.

pub mod loads;
pub mod plan;
pub mod risk;
pub mod view;

use self::{plan::PlanView, view::OperationView};
use andante_api::v1::{self, OperationKind};
use andante_client::Client;
use andante_cluster::directory::OperationStep;

/// The word that selects the directory where a shard's number is expected.
pub const DIRECTORY: &str = "directory";

/// Parses a shard's number, or the word that selects the directory.
pub fn shard_or_directory(text: &str) -> Result<u32, String> {
    match text {
        DIRECTORY => Ok(OperationStep::DIRECTORY),
        number => number.parse().map_err(|_| format!("{number:?} is neither a shard number nor `{DIRECTORY}`")),
    }
}

/// The inverse of [`shard_or_directory`].
pub fn shard_name(shard: u32) -> String {
    if shard == OperationStep::DIRECTORY { DIRECTORY.to_owned() } else { shard.to_string() }
}

/// An operation of this kind with the default options.
pub fn spec(kind: OperationKind, node_id: u64) -> v1::OperationSpec {
    v1::OperationSpec { kind: kind.into(), node_id, ..Default::default() }
}

/// Asks the cluster for an operation's plan, without starting it.
pub async fn make_plan(
    client: &Client,
    spec: v1::OperationSpec,
    plan: Option<v1::OperationPlan>,
) -> anyhow::Result<PlanView> {
    Ok(client.plan_operation(v1::PlanOperationRequest { spec: Some(spec), plan }).await?.into())
}

/// Reads one operation with its steps.
pub async fn get(client: &Client, operation_id: u64) -> anyhow::Result<OperationView> {
    let answer = client.get_operation(v1::GetOperationRequest { operation_id }).await?;
    Ok(answer.operation.unwrap_or_default().into())
}

/// Reads the operations that the cluster remembers.
pub async fn list(client: &Client, open_only: bool) -> anyhow::Result<Vec<OperationView>> {
    let answer = client.list_operations(v1::ListOperationsRequest { open_only }).await?;
    Ok(answer.operations.into_iter().map(OperationView::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_named_where_a_shard_is() {
        for (text, shard) in [("0", 0), ("17", 17), ("directory", OperationStep::DIRECTORY)] {
            assert_eq!((shard_or_directory(text), shard_name(shard)), (Ok(shard), text.to_owned()));
        }
        assert_eq!(shard_or_directory("x").unwrap_err(), "\"x\" is neither a shard number nor `directory`");
    }
}
