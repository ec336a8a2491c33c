//! The part of `andante score` that calls BuildSlate.

use andante_api::v1::{BuildSlateRequest, ScoreRequest};
use andante_client::Client;
use andante_ui_shared::{failure::Failure, output::Output, wording::Wording};

use super::slate_view::Shown;

/// Refuses what BuildSlate would ignore, whether it comes from an option or from a file.
pub(super) fn request(
    scored: ScoreRequest,
    own_slate: bool,
    pinned_track_ids: Vec<String>,
) -> Result<BuildSlateRequest, Failure> {
    let typed = if own_slate { "--own-slate" } else { "--build-slate" };
    if scored.slots > 0 {
        return Err(Failure::usage(
            "the file asks for slots, which no longer exist. Remove that field to get a finished slate",
        ));
    }
    for (option, is_given) in [
        ("--explain", scored.explain),
        ("--dry-run", scored.dry_run),
        ("--cutoff", scored.cutoff != 0.0),
        ("--offers", scored.offers),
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
    let slate = client.request_slate(request).await.map_err(|error| Failure::from(error).worded(wording))?;
    output.result(&Shown::of(&slate), Shown::describe)?;
    Ok(())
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
            (ScoreRequest { dry_run: true, ..plain.clone() }, "cannot be combined with --dry-run"),
            (ScoreRequest { slots: 1, ..plain }, "slots, which no longer exist"),
        ] {
            let failure = request(scored, false, Vec::new()).expect_err(expected);
            assert!(failure.message().contains(expected), "{}", failure.message());
        }
    }
}
