//! Waits for the end of an operation. The operation continues if the wait ends early.

use std::{process::ExitCode, time::Duration};

use andante_api::v1::OperationState;
use andante_client::Client;
use andante_ui_shared::{
    failure::{CANCELLED, Failure, INTERRUPTED, NOBODY_SAYS, OPERATION_FAILED, UNAVAILABLE, UNKNOWN_FATE},
    look::bar,
    operation::{get, view::OperationView},
    output::Output,
};
use tokio::time::Instant;

use crate::commands::node::signal;

/// Time between two reads of an operation.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// Waiting ends if no node answers for this long: elections and restarts take less.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Draws a bar until an operation ends.
pub(super) async fn follow(client: &Client, output: Output, mut shown: OperationView) -> anyhow::Result<ExitCode> {
    let bar = bar(output.is_json(), Some(0), "{bar:40} {pos}/{len} steps {msg}");
    let mut interrupt = std::pin::pin!(signal());
    let mut silent_since = None;
    while shown.is_open() {
        bar.set_length(shown.steps.len() as u64);
        bar.set_position(u64::from(shown.steps_ended));
        bar.set_message(shown.now());
        let poll = async {
            tokio::time::sleep(POLL_EVERY).await;
            get(client, shown.operation).await
        };
        let read = tokio::select! {
            _ = &mut interrupt => {
                bar.finish_and_clear();
                output.note(format!("stopped waiting, but operation {} continues", shown.operation));
                return Ok(ExitCode::from(INTERRUPTED));
            }
            read = poll => read,
        };
        let failure = match read {
            Ok(now) => {
                (shown, silent_since) = (now, None);
                continue;
            }
            Err(error) => Failure::from(error),
        };
        let is_first = silent_since.is_none();
        let silent_for = silent_since.get_or_insert_with(Instant::now).elapsed();
        if let Some(end) = gives_up(shown.operation, &failure, silent_for) {
            bar.finish_and_clear();
            return Err(end.into());
        }
        if is_first {
            let retrying = format!("cannot read the state of operation {}, retrying: {failure}", shown.operation);
            bar.suspend(|| output.complain(&Failure::new(failure.exit, retrying)));
        }
    }
    bar.finish_and_clear();
    output.result(&shown, OperationView::headline)?;
    Ok(match shown.state {
        OperationState::Done => ExitCode::SUCCESS,
        OperationState::Cancelled => ExitCode::from(CANCELLED),
        _ => ExitCode::from(OPERATION_FAILED),
    })
}

/// The failure that ends the wait; `None`: a retry may help.
fn gives_up(operation: u64, failure: &Failure, silent_for: Duration) -> Option<Failure> {
    if !matches!(failure.exit, UNAVAILABLE | UNKNOWN_FATE) {
        return Some(failure.clone());
    }
    let why = || format!("operation {operation} continues, but no node answered for {SILENCE_MAX:?}: {failure}");
    (silent_for >= SILENCE_MAX).then(|| Failure::new(NOBODY_SAYS, why()))
}

#[cfg(test)]
mod tests {
    use tokio::{net::TcpListener, time::timeout};
    use tonic::{
        Status,
        body::Body,
        service::Routes,
        transport::{Server, server::TcpIncoming},
    };

    use super::*;
    use andante_api::v1;
    use andante_client::ClientConfig;
    use andante_ui_shared::failure::REFUSED;

    #[tokio::test]
    async fn waiting_ends_at_once_when_a_retry_can_t_help() {
        let refuse = || async { Status::unauthenticated("the token was revoked").into_http::<Body>() };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let address = listener.local_addr().expect("an address").to_string();
        let routes = Routes::from(axum::Router::new().fallback(refuse));
        let serving = Server::builder().add_routes(routes).serve_with_incoming(TcpIncoming::from(listener));
        let serving = tokio::spawn(serving);

        let client = Client::production(ClientConfig::new(vec![address])).expect("a client");
        let running = v1::Operation { operation_id: 7, state: OperationState::Running.into(), ..Default::default() };
        let ended = timeout(Duration::from_secs(60), follow(&client, Output::new(true), running.into())).await;
        let failure = Failure::from(ended.expect("ends").expect_err("is refused"));
        assert_eq!((failure.exit, failure.to_string().as_str()), (REFUSED, "the token was revoked"));
        serving.abort();
    }

    #[test]
    fn waiting_ends_when_no_node_answers_for_long() {
        let silence = Failure::new(UNAVAILABLE, "connection refused");
        assert_eq!(gives_up(7, &silence, Duration::from_secs(299)), None);
        let end = gives_up(7, &silence, SILENCE_MAX).expect("ends");
        assert_eq!(end.exit, NOBODY_SAYS);
        assert_eq!(end.to_string(), "operation 7 continues, but no node answered for 300s: connection refused");
    }
}
