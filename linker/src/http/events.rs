//! `GET /v1/operations/{id}/events`: an operation's view whenever it changes, one JSON document per line,
//! until it has ended or the service drains.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::Stream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use towpath_api::{OperationState, OperationView};
use towpath_linker_base::operation::{Operation, STEPS_KEPT_MAX};

use super::problem::Refusal;
use super::{HandlerState, operations};

/// A blank line is sent this often, so that a lost connection is noticed.
const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// Views are not sent faster than a person can read: the next one has all changes since.
const SEND_EVERY: Duration = Duration::from_millis(50);
/// Each view repeats all steps that are kept, so the next one waits this much longer for each of them.
const DELAY_PER_STEP: Duration = Duration::from_millis(1);
/// This many new steps end that delay, so that the client receives them before they are dropped.
const UNSENT_STEPS_MAX: u64 = STEPS_KEPT_MAX as u64 / 4;
/// A view with at most this many steps causes no further delay.
const FEW_STEPS: u64 = 100;

/// Follows the operation.
pub async fn follow(State(shared): State<HandlerState>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let operation = operations::find(&shared, &id)?;
    let permit = shared.limiter.stream()?;
    let events = Events {
        seen: operation.watch(),
        stop: shared.stop.clone(),
        ended: false,
        steps_sent: None,
        _operation: operation,
        _permit: permit,
    };
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(lines(events))).into_response())
}

struct Events {
    seen: watch::Receiver<OperationView>,
    stop: CancellationToken,
    ended: bool,
    /// The number of steps that the operation had in the last view; `None` before the first view.
    steps_sent: Option<u64>,
    /// Its sender lives as long as this.
    _operation: Arc<Operation>,
    _permit: OwnedSemaphorePermit,
}

fn lines(events: Events) -> impl Stream<Item = Result<Bytes, Infallible>> {
    futures::stream::unfold(events, async |mut events| {
        let line = events.next().await?;
        Some((Ok(line), events))
    })
}

impl Events {
    async fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        if let Some(steps_sent) = self.steps_sent {
            tokio::time::sleep(SEND_EVERY).await;
            delay_long_view(self.seen.clone(), steps_sent).await;
            tokio::select! {
                changed = self.seen.changed() => changed.ok()?,
                () = tokio::time::sleep(ALIVE_EVERY) => return Some(Bytes::from_static(b"\n")),
                () = self.stop.cancelled() => return None,
            }
        }
        let view = self.seen.borrow_and_update().clone();
        self.steps_sent = Some(step_count(&view));
        self.ended = view.state == OperationState::Ended;
        let mut line = serde_json::to_vec(&view).ok()?;
        line.push(b'\n');
        Some(line.into())
    }
}

async fn delay_long_view(mut seen: watch::Receiver<OperationView>, steps_sent: u64) {
    let repeated = steps_sent.min(STEPS_KEPT_MAX as u64);
    if repeated <= FEW_STEPS {
        return;
    }
    let is_urgent = move |view: &OperationView| {
        view.state == OperationState::Ended || step_count(view) >= steps_sent + UNSENT_STEPS_MAX
    };
    let _ = tokio::time::timeout(DELAY_PER_STEP * repeated as u32, seen.wait_for(is_urgent)).await;
}

fn step_count(view: &OperationView) -> u64 {
    view.steps.len() as u64 + view.steps_dropped
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;
    use towpath_api::Request;
    use towpath_env::Env;
    use towpath_linker_base::error::LinkerError;
    use towpath_linker_base::operation::{CommandResult, Operations};
    use towpath_plans::evidence::Actor;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_operation_is_sent_rarely_and_no_step_is_lost() {
        for steps in [1_000_u64, 4_000] {
            let actor = Actor { name: "ann".into(), authenticated: false, role: "unauthenticated".into() };
            let operations = Operations::new(Env::seeded(1, 0), 10);
            let operation =
                operations.begin(towpath_plans::OperationKind::Cutover, "views", &Request::by(actor));
            let mut events = Events {
                seen: operation.watch(),
                stop: CancellationToken::new(),
                ended: false,
                steps_sent: None,
                _operation: operation.clone(),
                _permit: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
            };
            let running = async {
                for _ in 0..steps {
                    operation.step(None, "moved");
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                operation.end(CommandResult::failed(&LinkerError::refused("stopped", "retry")));
            };
            let following = async {
                let (mut views, mut received) = (0_u64, 0_u64);
                while events.next().await.is_some() {
                    let sent = events.steps_sent.unwrap();
                    assert!(sent - received < 2 * UNSENT_STEPS_MAX, "{received} to {sent}");
                    received = sent;
                    views += 1;
                }
                (views, received)
            };
            let ((), (views, received)) = tokio::join!(running, following);
            assert_eq!(received, steps);
            assert!(views <= 15 + steps / UNSENT_STEPS_MAX, "{views} views of {steps} steps");
        }
    }
}
