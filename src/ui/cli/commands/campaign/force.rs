//! `--force`, with which an operator gives up a campaign's late plays.

use andante_api::reason;
use andante_client::CallError;
use andante_ui_shared::{
    failure::{Failure, REFUSED},
    output::Output,
};
use tonic_types::StatusExt as _;

/// How often the command asks. The loss can grow while a campaign runs.
const QUESTIONS_MAX: u32 = 3;

/// Makes a forced change. `change` gets the loss that is accepted, in micros. If the cluster names a higher one, the
/// user must confirm it, unless `yes` is set.
pub(super) async fn confirmed<T>(
    output: Output,
    yes: bool,
    change: impl AsyncFn(u64) -> Result<T, CallError>,
) -> anyhow::Result<Result<T, CallError>> {
    let mut result = change(0).await;
    for _ in 0..QUESTIONS_MAX {
        let Some((loss, loss_micros)) = result.as_ref().err().and_then(named_loss) else { break };
        if yes {
            output.note(format!("warning: {loss}"));
        } else if output.confirm(format!("warning: {loss}. Continue?")).await? != Some(true) {
            return Err(Failure::new(REFUSED, format!("{loss}. Nothing was changed. To accept that, add --yes")).into());
        }
        result = change(if yes { u64::MAX } else { loss_micros }).await;
    }
    Ok(result)
}

/// The message and the amount of a refusal that names a loss.
fn named_loss(error: &CallError) -> Option<(String, u64)> {
    let status = error.status()?;
    let info = status.get_details_error_info().filter(|info| info.reason == reason::LOSS_NOT_ACCEPTED)?;
    Some((status.message().to_owned(), info.metadata.get("loss_micros")?.parse().ok()?))
}
