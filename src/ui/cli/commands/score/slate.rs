//! `andante score --build-slate` and `--own-slate`, which call BuildSlate.

use andante_api::v1::{BuildSlateRequest, ScoreRequest};
use andante_client::{CallError, Client, event};
use andante_ui_shared::{
    failure::{Failure, REFUSED},
    output::Output,
    wording::Wording,
};
use tonic::Code;
use tonic_types::StatusExt as _;

use super::slate_view::Shown;

/// Refuses what BuildSlate would ignore, whether it comes from an option or from a file.
pub(super) fn request(
    scored: ScoreRequest,
    own_slate: bool,
    pinned_track_ids: Vec<String>,
) -> Result<BuildSlateRequest, Failure> {
    let typed = if own_slate { "--own-slate" } else { "--build-slate" };
    if scored.slate_length == 0 {
        return Err(Failure::usage(format!("{typed} needs the number of tracks. Add --slate-length")));
    }
    for (option, is_given) in [
        ("--offers", scored.offers),
        ("--slots", scored.slots > 0),
        ("--explain", scored.explain),
        ("--dry-run", scored.dry_run),
        ("--cutoff", scored.cutoff != 0.0),
        ("--slate-size", scored.slate_size > 0),
        ("--hold", scored.hold_ms > 0),
    ] {
        if is_given {
            return Err(Failure::usage(format!("{typed} cannot be combined with {option}. Leave one of them out")));
        }
    }
    Ok(BuildSlateRequest { own_slate, pinned_track_ids, ..BuildSlateRequest::like(scored) })
}

/// Makes the call and prints the slate.
pub(super) async fn build(
    client: &Client,
    request: &BuildSlateRequest,
    output: Output,
    wording: &Wording,
) -> anyhow::Result<()> {
    let slate = match client.request_slate(request).await {
        Ok(slate) => slate,
        Err(error) if lacks_method(&error) => return Err(too_old("0.7.0", "build a slate").into()),
        Err(error) => return Err(Failure::from(error).worded(wording).into()),
    };
    if request.own_slate && !slate.kept_own_slate {
        let unused = slate.placements().map(|placement| event::not_used(&placement.token)).collect();
        // The access token may lack the role for reports. The money then returns when the tokens expire.
        drop(client.report(unused).await);
        return Err(too_old("0.8.0", "keep your own slate").into());
    }
    output.result(&Shown::of(&slate), Shown::describe)?;
    if request.history.is_some() && !slate.used_history {
        output.note("note: the cluster is below feature level 8, so it has ignored the history and counted by itself");
    }
    Ok(())
}

/// A server that is no node refuses the call too, but gives no reason.
fn lacks_method(error: &CallError) -> bool {
    error
        .status()
        .is_some_and(|status| status.code() == Code::Unimplemented && status.get_details_error_info().is_some())
}

fn too_old(version: &str, task: &str) -> Failure {
    Failure::new(REFUSED, format!("the node is older than Andante {version}, so it cannot {task}. Upgrade every node"))
}

#[cfg(test)]
mod tests {
    use andante_api::v1::PromotionHistory;

    use super::*;

    #[test]
    fn a_request_keeps_its_history_and_refuses_what_the_call_would_ignore() {
        let plain = ScoreRequest { slate_length: 2, history: Some(PromotionHistory::default()), ..Default::default() };
        let sent = request(plain.clone(), true, vec!["seed".into()]).expect("is valid");
        assert_eq!(
            (sent.own_slate, sent.history.is_some(), sent.pinned_track_ids.concat()),
            (true, true, "seed".into())
        );
        for (scored, expected) in [
            (ScoreRequest { slate_length: 0, ..plain.clone() }, "Add --slate-length"),
            (ScoreRequest { dry_run: true, ..plain.clone() }, "cannot be combined with --dry-run"),
            (ScoreRequest { slots: 1, ..plain }, "cannot be combined with --slots"),
        ] {
            let failure = request(scored, false, Vec::new()).expect_err(expected);
            assert!(failure.message().contains(expected), "{}", failure.message());
        }
    }
}
