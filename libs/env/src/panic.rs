//! Panics as errors, so that they can be logged: a task that no caller awaits would panic unnoticed.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;

use tokio::sync::watch;

/// Runs `task` and catches its panic. State that the task shared may be half changed then: the caller must
/// discard it.
///
/// # Errors
/// The panic's message.
pub async fn caught<T>(task: impl Future<Output = T>) -> Result<T, String> {
    let mut task = Box::pin(task);
    std::future::poll_fn(move |context| {
        match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(value)) => Poll::Ready(Ok(value)),
            Err(panic) => Poll::Ready(Err(message(&*panic))),
        }
    })
    .await
}

/// The message of a panic.
pub fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}

/// The first panic of several tasks, for the process that must stop because of it. Cheap to clone.
#[derive(Clone)]
pub struct FirstPanic<T>(watch::Sender<Option<T>>);

impl<T: Clone> FirstPanic<T> {
    /// Nothing has panicked yet.
    pub fn new() -> FirstPanic<T> {
        FirstPanic(watch::Sender::new(None))
    }

    /// Reports a panic. Later ones change nothing.
    pub fn report(&self, panic: T) {
        self.0.send_if_modified(|first| first.is_none() && first.replace(panic).is_none());
    }

    /// Resolves with the first panic; never, while there is none.
    pub async fn reported(&self) -> T {
        let mut first = self.0.subscribe();
        let seen = first.wait_for(Option::is_some).await.ok().and_then(|first| first.clone());
        match seen {
            Some(panic) => panic,
            // The sender lives as long as `self`.
            None => std::future::pending().await,
        }
    }
}

impl<T: Clone> Default for FirstPanic<T> {
    fn default() -> FirstPanic<T> {
        FirstPanic::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_panic_is_reported_to_everyone_who_waits() {
        let panics = FirstPanic::new();
        let (early, late) = (panics.clone(), panics.clone());
        let waiting = tokio::spawn(async move { early.reported().await });
        panics.report("first");
        panics.report("second");
        assert_eq!((waiting.await.unwrap(), late.reported().await), ("first", "first"));
    }

    #[tokio::test]
    async fn a_task_ends_with_its_value_or_with_the_message_of_its_panic() {
        assert_eq!(caught(async { 7 }).await, Ok(7));
        let late = async {
            tokio::task::yield_now().await;
            panic!("{} bytes missing", 7)
        };
        assert_eq!(caught::<()>(late).await, Err("7 bytes missing".to_owned()));
        assert_eq!(caught::<()>(async { panic!("no") }).await, Err("no".to_owned()));
    }
}
