//! Many runs at once, with their results in the order of the requests: the first finding of a command depends neither
//! on the number of processors nor on which run ends first.

use std::sync::Arc;

use futures::{Stream, StreamExt as _, future, stream};
use tokio::sync::Semaphore;

use super::{
    output::Progress,
    player::{Played, Player, Run, RunError},
};

/// Limit for finished runs that wait for an earlier one, for each run at the same time. The durations of runs differ by
/// a factor of about six.
const AHEAD_MAX: usize = 8;

/// Plays runs, `player.jobs` at once, each with a key of the caller. The stream ends with the first run that
/// `may_start` refuses. Dropped, it kills those that play.
pub(super) fn in_order<'a, K: 'a>(
    player: &'a Player,
    progress: &'a Progress,
    runs: impl Iterator<Item = (K, Run)> + 'a,
    may_start: impl Fn() -> bool + 'a,
) -> impl Stream<Item = (K, Result<Played, RunError>)> + 'a {
    // Fair, so that runs start in their order and those not started are the last ones.
    let permits = Arc::new(Semaphore::new(player.jobs));
    let may_start = Arc::new(may_start);
    stream::iter(runs)
        .map(move |(key, run)| {
            let permits = permits.clone();
            let may_start = may_start.clone();
            async move {
                let _permit = permits.acquire().await.ok()?;
                if !may_start() {
                    return None;
                }
                let played = player.play(&run).await;
                progress.ended();
                Some((key, played))
            }
        })
        .buffered(player.jobs * AHEAD_MAX)
        .take_while(|result| future::ready(result.is_some()))
        .filter_map(future::ready)
}
