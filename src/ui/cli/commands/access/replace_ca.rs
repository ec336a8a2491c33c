//! `andante access replace-ca`.

use std::time::Duration;

use andante_api::v1::{self, AuthorityStage, AuthorityStep, ReplaceAuthorityResponse as Progress};
use andante_client::Authority;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED, UNKNOWN_FATE},
    output::Output,
    time,
};
use tokio::time::{Instant, sleep};

/// The time between two questions to the cluster.
const ASK_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// What to do. Required.
    step: Step,
    /// How long to wait for nodes that have not confirmed the step, such as 30s or 10m.
    #[arg(long, value_name = "TIME", value_parser = time::life, default_value = "1m")]
    wait: u64,
    /// Do not ask whether all clients trust the new authority. Without a terminal, `switch` needs this option.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Step {
    /// Create a new authority, which the nodes trust beside the old one. Clients notice nothing.
    Start,
    /// Let the new authority sign the nodes' certificates. Clients must trust it by then.
    Switch,
    /// Stop trusting the old authority. This cannot be undone.
    Finish,
    /// Go back to the old authority, and remove the new one.
    Cancel,
    /// Show the authorities and the next step.
    Status,
}

impl From<Step> for v1::ReplaceAuthorityRequest {
    fn from(step: Step) -> Self {
        let step = match step {
            Step::Start => AuthorityStep::Start,
            Step::Switch => AuthorityStep::Switch,
            Step::Finish => AuthorityStep::Finish,
            Step::Cancel => AuthorityStep::Cancel,
            Step::Status => AuthorityStep::Unspecified,
        };
        Self { step: step.into() }
    }
}

pub(super) async fn run(Args { step, wait, yes, common }: Args, output: Output) -> anyhow::Result<()> {
    let client = common.client()?;
    let mut progress = client.replace_authority(Step::Status.into()).await?;
    if matches!(
        (step, progress.stage()),
        (Step::Switch, AuthorityStage::Prepared) | (Step::Cancel, AuthorityStage::Switched)
    ) {
        check_own_trust(&common.trusted_authorities()?, &progress)?;
        if step == Step::Switch && !yes {
            confirm_switch(output).await?;
        }
    }
    let begun = Instant::now();
    let mut waited_for = Vec::new();
    if step == Step::Status {
        return output.result(&progress, describe);
    }
    loop {
        progress = client.replace_authority(step.into()).await?;
        if progress.done {
            return output.result(&progress, describe);
        }
        if begun.elapsed() >= Duration::from_millis(wait) {
            let text = format!(
                "the step is not complete, because it still waits for {}. Start each node that is down, or remove a \
                 lost one with `andante cluster replace`. Then run this command again",
                nodes(&progress.waiting_node_ids)
            );
            return Err(Failure::new(UNKNOWN_FATE, text).into());
        }
        if progress.waiting_node_ids != waited_for {
            waited_for.clone_from(&progress.waiting_node_ids);
            output.note(format_args!("waiting for {}", nodes(&waited_for)));
        }
        sleep(ASK_EVERY).await;
    }
}

/// Refuses to change the signer if this command itself would then be locked out.
fn check_own_trust(trusted: &[Authority], progress: &Progress) -> Result<(), Failure> {
    let is_trusted = |info: &v1::AuthorityInfo| trusted.iter().any(|own| own.has_fingerprint(&info.fingerprint));
    match &progress.authorities[..] {
        [signer, next] if is_trusted(signer) && !is_trusted(next) => Err(Failure::new(
            REFUSED,
            "nothing was changed. The file in --ca lacks the authority that would sign next. Replace it with the \
             output of `andante access ca`, here and on every client",
        )),
        _ => Ok(()),
    }
}

async fn confirm_switch(output: Output) -> anyhow::Result<()> {
    const EFFECT: &str = "After the switch, a client that trusts only the old authority cannot connect, and existing \
                          join tokens no longer work.";
    output.approve(EFFECT, "Do all clients have both certificates?").await
}

fn nodes(ids: &[u64]) -> String {
    let numbers: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}

fn describe(progress: &Progress) -> String {
    let (ages, next) = match progress.stage() {
        AuthorityStage::Prepared => (
            ["old", "new"],
            "give every client the output of `andante access ca`, and then run `andante access replace-ca switch`",
        ),
        AuthorityStage::Switched => {
            (["new", "old"], "check that all clients can connect, and then run `andante access replace-ca finish`")
        }
        AuthorityStage::Single | AuthorityStage::Unspecified => (["only"; 2], ""),
    };
    let authorities = progress.authorities.iter().zip(["signs", "trusted"]).zip(ages);
    let mut lines: Vec<String> = authorities
        .map(|((info, role), age)| {
            format!("{role:<9} {}, the {age} authority, valid until {}", info.fingerprint, time::show(info.expires_ms))
        })
        .collect();
    if !progress.waiting_node_ids.is_empty() {
        lines.push(format!("waits for {}", nodes(&progress.waiting_node_ids)));
    }
    if !next.is_empty() {
        lines.push(format!("next      {next}"));
    }
    lines.join("\n")
}
