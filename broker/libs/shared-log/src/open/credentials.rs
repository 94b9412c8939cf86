//! Refreshes temporary credentials in the background.
//!
//! The providers of `object_store` discard a credential five minutes before it expires. From then on, every
//! request waits for the credential service, and fails with it.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use object_store::{CredentialProvider, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::advice;

/// The provider responds from its cache until the credential is about to expire, so a poll rarely sends a
/// request.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A provider does not reveal the expiry, but it begins to refresh at most this long before.
const USABLE_FOR: Duration = Duration::from_secs(300);

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// Wraps `provider`, which is first called for the first request.
pub(super) fn refreshed<T: Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    Arc::new(Refreshed { provider: Arc::clone(provider), latest: Arc::default() })
}

struct Refreshed<T> {
    provider: Provider<T>,
    latest: Arc<Mutex<Option<Latest<T>>>>,
}

struct Latest<T> {
    credential: Arc<T>,
    provided_at: Instant,
}

#[async_trait::async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Refreshed<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        if let Some(latest) =
            self.latest.lock().as_ref().filter(|latest| latest.provided_at.elapsed() < USABLE_FOR)
        {
            return Ok(Arc::clone(&latest.credential));
        }
        // The provider's error names the cause, whereas the store would only report an expired token.
        let credential = self.provider.get_credential().await?;
        let latest = Latest { credential: Arc::clone(&credential), provided_at: Instant::now() };
        if self.latest.lock().replace(latest).is_none() {
            tokio::spawn(keep_fresh(Arc::clone(&self.provider), Arc::downgrade(&self.latest)));
        }
        Ok(credential)
    }
}

/// Runs until the store is dropped.
async fn keep_fresh<T: 'static>(provider: Provider<T>, latest: Weak<Mutex<Option<Latest<T>>>>) {
    let mut is_failing = false;
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(latest) = latest.upgrade() else { return };
        let provided = provider.get_credential().await;
        let was_failing = std::mem::replace(&mut is_failing, provided.is_err());
        match provided {
            Ok(credential) => {
                *latest.lock() = Some(Latest { credential, provided_at: Instant::now() });
                if was_failing {
                    tracing::info!("refreshed the store's credentials");
                }
            }
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(
                "cannot refresh the store's credentials, which expire within five minutes; retrying: {}; fix: check the service that \
                 issues them",
                advice::message(&error)
            ),
        }
    }
}

impl<T> fmt::Debug for Refreshed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refreshed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Takes three seconds to return its number, or an error if it has none.
    #[derive(Debug)]
    struct Issuer(Mutex<Option<u32>>);

    #[async_trait::async_trait]
    impl CredentialProvider for Issuer {
        type Credential = u32;

        async fn get_credential(&self) -> Result<Arc<u32>> {
            sleep(Duration::from_secs(3)).await;
            let number = *self.0.lock();
            number
                .map(Arc::new)
                .ok_or_else(|| object_store::Error::Generic { store: "issuer", source: "down".into() })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_wait_for_the_issuer_until_their_credential_has_expired() {
        let issuer = Arc::new(Issuer(Mutex::new(Some(1))));
        let provider = refreshed(&(issuer.clone() as Provider<u32>));
        assert_eq!(*provider.get_credential().await.unwrap(), 1);
        for (issued, seconds, expected) in [(None, 290, 1), (Some(2), 3_600, 2), (None, 290, 2)] {
            *issuer.0.lock() = issued;
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(*provider.get_credential().now_or_never().unwrap().unwrap(), expected);
        }
        sleep(Duration::from_secs(20)).await;
        assert!(provider.get_credential().await.unwrap_err().to_string().contains("down"));
        drop(provider);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(Arc::strong_count(&issuer), 1, "the refresh ends with the store");
    }
}
