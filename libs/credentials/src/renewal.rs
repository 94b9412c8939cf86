//! Renews temporary credentials in the background.
//!
//! A request that renews its own credential waits for the service that issues it, and fails with that service, although
//! the previous credential is still valid. A broker would then lose its store for every outage of that service.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use object_store::{CredentialProvider, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::Error;

const DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// A key without an expiry is read again after this time, because somebody may have rotated its file.
const REREAD_AFTER: Duration = Duration::from_mins(5);
const RENEW_AFTER_MAX: Duration = Duration::from_mins(30);
/// During an outage of STS, EC2 provides expired credentials that AWS still accepts. This machine's clock may be wrong too.
const USABLE_FOR_MIN: Duration = Duration::from_mins(1);
/// The providers of `object_store` do not reveal the expiry, but they begin to renew at most this long before.
const USABLE_AFTER_POLL: Duration = Duration::from_mins(5);

pub type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// A credential that has just been issued.
pub struct Issued<T> {
    credential: Arc<T>,
    renew_after: Duration,
    usable_for: Duration,
}

impl<T> Issued<T> {
    /// `lifetime` is `None` if the credential does not expire.
    pub fn new(credential: T, lifetime: Option<Duration>) -> Issued<T> {
        Issued {
            credential: Arc::new(credential),
            renew_after: lifetime
                .map_or(REREAD_AFTER, |lifetime| (lifetime / 2).clamp(DELAY_MIN, RENEW_AFTER_MAX)),
            usable_for: lifetime.map_or(Duration::MAX, |lifetime| lifetime.max(USABLE_FOR_MIN)),
        }
    }

    /// The times are in UTC ms.
    pub(crate) fn until(credential: T, expires_at_ms: Option<i64>, now_ms: i64) -> Issued<T> {
        let remaining =
            |expires_at_ms: i64| Duration::from_millis((expires_at_ms - now_ms).max(0).unsigned_abs());
        Issued::new(credential, expires_at_ms.map(remaining))
    }
}

type Issue<T> = Arc<dyn Fn() -> BoxFuture<'static, Result<Issued<T>>> + Send + Sync>;

/// Calls `issue` for the first request, and then before each expiry, until the provider is dropped.
pub fn renewed<T: Send + Sync + 'static>(
    issue: impl Fn() -> BoxFuture<'static, Result<Issued<T>>> + Send + Sync + 'static,
) -> Provider<T> {
    Arc::new(Renewed { issue: Arc::new(issue), latest: Mutex::default() })
}

/// As [`renewed`], for a provider of `object_store`. That provider responds from its cache until the credential is about
/// to expire, so a poll rarely sends a request.
pub fn renewed_from<T: Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    let provider = Arc::clone(provider);
    renewed(move || {
        let provider = Arc::clone(&provider);
        async move {
            let credential = provider.get_credential().await?;
            Ok(Issued { credential, renew_after: DELAY_MIN, usable_for: USABLE_AFTER_POLL })
        }
        .boxed()
    })
}

struct Renewed<T> {
    issue: Issue<T>,
    /// Only a task calls the issuer, so a request with a short timeout cannot interrupt a slow one.
    latest: Mutex<Option<watch::Receiver<Latest<T>>>>,
}

struct Latest<T> {
    /// With the time of its request.
    issued: Option<(Issued<T>, Instant)>,
    /// Of the last attempt.
    failure: Option<Arc<object_store::Error>>,
}

impl<T> Latest<T> {
    fn usable(&self) -> Option<Arc<T>> {
        let (issued, requested_at) = self.issued.as_ref()?;
        (requested_at.elapsed() < issued.usable_for).then(|| Arc::clone(&issued.credential))
    }
}

impl<T: Send + Sync + 'static> Renewed<T> {
    /// Starts the task, also after the runtime of an earlier one has ended.
    fn subscribe(&self) -> watch::Receiver<Latest<T>> {
        let mut latest = self.latest.lock();
        if let Some(receiver) = latest.as_ref().filter(|receiver| receiver.has_changed().is_ok()) {
            return receiver.clone();
        }
        let (sender, receiver) = watch::channel(Latest { issued: None, failure: None });
        let issue = Arc::clone(&self.issue);
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = keep_renewing(issue, &sender) => {}
            }
        });
        latest.insert(receiver).clone()
    }
}

#[async_trait::async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Renewed<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let failed = |source| object_store::Error::Generic { store: "credentials", source };
        let mut receiver = self.subscribe();
        loop {
            {
                let latest = receiver.borrow_and_update();
                if let Some(credential) = latest.usable() {
                    return Ok(credential);
                }
                // The issuer's error names the cause, whereas the store would only report an expired token.
                if let Some(failure) = &latest.failure {
                    return Err(failed(Box::new(Arc::clone(failure))));
                }
            }
            receiver.changed().await.map_err(|error| failed(Box::new(error)))?;
        }
    }
}

async fn keep_renewing<T>(issue: Issue<T>, latest: &watch::Sender<Latest<T>>) {
    let mut retry_delay = DELAY_MIN;
    loop {
        let requested_at = Instant::now();
        let outcome = issue().await;
        let was_failing = latest.borrow().failure.is_some();
        let has_credential = latest.borrow().issued.is_some();
        match outcome {
            Ok(issued) => {
                if was_failing && has_credential {
                    tracing::info!("renewed the credentials");
                }
                let renew_after = issued.renew_after;
                latest.send_replace(Latest { issued: Some((issued, requested_at)), failure: None });
                retry_delay = DELAY_MIN;
                sleep(renew_after).await;
            }
            Err(error) => {
                if has_credential && !was_failing {
                    let (cause, fix) = match Error::cause_of(&error) {
                        Some(cause) => (cause.message.clone(), cause.fix.as_str()),
                        None => (error.to_string(), "check the service that issues them"),
                    };
                    tracing::warn!(
                        "cannot renew credentials that are still valid; retrying: {cause}; fix: {fix}"
                    );
                }
                latest.send_modify(|latest| latest.failure = Some(Arc::new(error)));
                sleep(retry_delay).await;
                retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
            }
        }
    }
}

impl<T> fmt::Debug for Renewed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// Takes three seconds to issue the number for five minutes, or to fail if there is none.
    fn provider(number: &Arc<Mutex<Option<u32>>>) -> Provider<u32> {
        let number = Arc::clone(number);
        renewed(move || {
            let number = *number.lock();
            async move {
                sleep(Duration::from_secs(3)).await;
                let number = number.ok_or_else(|| Error::configuration("down", "wait"))?;
                Ok(Issued::new(number, Some(Duration::from_mins(5))))
            }
            .boxed()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_wait_for_the_issuer_until_their_credential_has_expired() {
        let number = Arc::new(Mutex::new(Some(1)));
        let provider = provider(&number);
        assert_eq!(*provider.get_credential().await.unwrap(), 1);
        for (issued, seconds, expected) in [(None, 290, 1), (Some(2), 3_600, 2), (None, 140, 2)] {
            *number.lock() = issued;
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(*provider.get_credential().now_or_never().unwrap().unwrap(), expected);
        }
        sleep(Duration::from_secs(160)).await;
        let error = provider.get_credential().await.unwrap_err();
        assert_eq!(Error::cause_of(&error).unwrap().message, "down");
        drop(provider);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(Arc::strong_count(&number), 1, "the renewal ends with the provider");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_with_a_short_timeout_do_not_interrupt_a_slow_issuer() {
        let provider = provider(&Arc::new(Mutex::new(Some(1))));
        assert!(timeout(Duration::from_secs(2), provider.get_credential()).await.is_err());
        assert!(timeout(Duration::from_secs(2), provider.get_credential()).await.is_ok());
    }
}
