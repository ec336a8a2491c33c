//! One call for each of many campaigns.

use tokio::task::JoinSet;

use crate::{
    failure::{Failure, UNAVAILABLE, UNKNOWN_FATE},
    look::bar,
    output::Output,
};

/// Calls at once: enough to share the log's syncs, few enough to leave capacity for other callers.
const AT_ONCE: usize = 32;

/// Calls something for each campaign, some at once. Results are in the order of the names. When the cluster does not
/// answer, the others are not tried: each would wait as long.
pub async fn each<T, Fut>(
    names: &[String],
    output: Output,
    call: impl Fn(String) -> Fut,
) -> anyhow::Result<Vec<Result<T, Failure>>>
where
    T: Send + 'static,
    Fut: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let bar = bar(output.is_json(), Some(names.len() as u64), "{bar:40} {pos}/{len} campaigns {per_sec} {eta}");
    let mut results: Vec<Result<T, Failure>> = names
        .iter()
        .map(|_| Err(Failure::new(UNAVAILABLE, "not attempted because the cluster does not answer")))
        .collect();
    let mut waiting = names.iter().enumerate();
    let mut running = JoinSet::new();
    loop {
        while running.len() < AT_ONCE
            && let Some((at, name)) = waiting.next()
        {
            let called = call(name.clone());
            running.spawn(async move { (at, called.await.map_err(Failure::from)) });
        }
        let Some(ended) = running.join_next().await else { break };
        let (at, result) = ended?;
        if result.as_ref().is_err_and(|failure| matches!(failure.exit, UNAVAILABLE | UNKNOWN_FATE)) {
            waiting.by_ref().for_each(drop);
        }
        results[at] = result;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(results)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use super::*;
    use crate::failure::REFUSED;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|i| format!("c{i}")).collect()
    }

    #[tokio::test]
    async fn results_are_in_order_and_one_refusal_stops_nothing() {
        let call = |name: String| async move {
            if name == "c7" { Err(anyhow::Error::new(Failure::new(REFUSED, "no"))) } else { Ok(name) }
        };
        let names = names(100);
        let results = each(&names, Output::new(true), call).await.expect("nothing panics");
        for (name, result) in names.iter().zip(results) {
            assert_eq!(result.ok(), Some(name.clone()).filter(|name| name != "c7"));
        }
    }

    #[tokio::test]
    async fn a_cluster_that_does_not_answer_is_not_asked_for_each_campaign() {
        let calls = Arc::new(AtomicUsize::new(0));
        let call = |_: String| {
            let calls = Arc::clone(&calls);
            async move {
                calls.fetch_add(1, Ordering::Relaxed);
                Err::<(), _>(anyhow::Error::new(Failure::new(UNAVAILABLE, "no answer")))
            }
        };
        let results = each(&names(1_000), Output::new(true), call).await.expect("nothing panics");
        assert!(results.iter().all(Result::is_err));
        assert!(calls.load(Ordering::Relaxed) <= AT_ONCE, "{calls:?}");
    }
}
