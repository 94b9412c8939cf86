//! Waits until the journal's owner is gone, and takes the journal over.
//!
//! The owner counts as gone when it has released its lease, or when neither lease nor journal changed over
//! several consecutive polls. Polls are counted instead of comparing clocks, so that neither a standby that
//! was paused nor a store that was unavailable makes an owner look dead. A service of version 0.1.0 renews no
//! lease, so its silence means nothing: it never counts as gone.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use tokio::sync::watch;
use towpath_env::{Env, Problem};

use super::journal::{Journal, UNNAMED};
use super::lease::{ASK_EVERY, Lease};
use super::replay::Replay;
use crate::error::LinkerError;
use crate::safeguard::Safeguard;

/// The standby's poll interval. Each poll takes two small requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this many polls without a change, the owner has missed three renewals.
const SILENT_POLLS: u32 = 6;

/// The service that a standby waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Active {
    /// Its name, host, process and address.
    pub who: String,
    /// Whether a standby can tell that it is gone.
    pub renews_lease: bool,
}

impl Active {
    /// The error that a standby returns for requests, which names the active service.
    pub fn problem(&self) -> Problem {
        let message = format!("this linking service is a standby: {} is active", self.who);
        if self.renews_lease {
            return Problem::new(message, "specify the active service with --service URL or TOWPATH_SERVICE");
        }
        Problem::new(
            format!("{message}, and its version renews no lease, so a standby cannot detect its failure"),
            "upgrade and restart the active service; if it has stopped permanently, start this service once without \
             --standby",
        )
    }
}

/// A standby that waits to take over the journal.
pub struct Succession {
    store: Arc<dyn ObjectStore>,
    env: Env,
    who: String,
    replay: Replay,
    lease: Option<Lease>,
    /// When this standby last requested lease renewals.
    asked_at: Option<Duration>,
    /// The number of consecutive polls in which neither the lease nor the journal changed.
    silent_polls: u32,
    active: watch::Sender<Active>,
}

impl Succession {
    /// Reads the journal. `who` describes this service after a takeover.
    ///
    /// # Errors
    /// The store fails, or an entry cannot be parsed.
    pub async fn open(store: Arc<dyn ObjectStore>, env: Env, who: String) -> Result<Succession, LinkerError> {
        let replay = Replay::open(store.clone(), env.clone()).await?;
        let lease = Lease::read(&store).await?;
        let (asked_at, silent_polls, active) = Default::default();
        let mut succession = Succession { store, env, who, replay, lease, asked_at, silent_polls, active };
        succession.announce();
        Ok(succession)
    }

    /// The active service, as of the last poll.
    pub fn active(&self) -> watch::Receiver<Active> {
        self.active.subscribe()
    }

    /// Resolves with the journal once its owner is gone, and no other standby was faster.
    pub async fn journal(mut self) -> Journal {
        loop {
            match self.poll().await {
                Ok(true) => return Journal::of(self.replay),
                Ok(false) => {}
                Err(error) => {
                    // The owner cannot renew its lease while the store is unavailable.
                    self.silent_polls = 0;
                    tracing::info!(%error, "cannot check whether the active service is alive; retrying");
                }
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    /// Polls once, and returns whether this service has taken over the journal.
    async fn poll(&mut self) -> Result<bool, LinkerError> {
        let now = self.env.elapsed();
        if self.asked_at.is_none_or(|at| now - at >= ASK_EVERY) {
            Lease::ask(&self.store, &self.env).await?;
            self.asked_at = Some(now);
        }
        let (next, lease) = (self.replay.next, Lease::read(&self.store).await?);
        self.replay.catch_up().await?;
        let is_silent = next == self.replay.next && lease == self.lease;
        self.silent_polls = if is_silent { self.silent_polls.saturating_add(1) } else { 0 };
        self.lease = lease;
        self.announce();
        // The claim fails if the owner or another standby has written an entry meanwhile.
        Ok(self.is_owner_gone() && self.replay.claim(&self.who).await?)
    }

    fn is_owner_gone(&self) -> bool {
        let is_silent = self.silent_polls >= SILENT_POLLS && Safeguard::Takeover.is_on();
        match (&self.replay.owner, &self.lease) {
            // An empty journal has never had an owner.
            (None, None) => self.replay.next == 0,
            (None, Some(lease)) => lease.released || is_silent,
            (Some(owner), Some(lease)) if lease.by == owner.instance => lease.released || is_silent,
            // The owner has just taken over, or died before its first renewal.
            (Some(owner), _) => owner.renews_lease && is_silent,
        }
    }

    /// Publishes who is active, if that has changed.
    fn announce(&mut self) {
        let owner = self.replay.owner.clone().unwrap_or_default();
        let is_owners = |lease: &&Lease| owner.instance.is_empty() || lease.by == owner.instance;
        let active = match self.lease.as_ref().filter(is_owners) {
            Some(lease) => Active { who: lease.who.clone(), renews_lease: true },
            None if owner.who.is_empty() => Active { who: UNNAMED.into(), renews_lease: owner.renews_lease },
            None => Active { who: owner.who, renews_lease: owner.renews_lease },
        };
        if *self.active.borrow() == active {
            return;
        }
        if active.renews_lease || self.replay.next == 0 {
            tracing::info!(active = active.who, "running as standby");
        } else {
            tracing::warn!("{}", format!("{:#}", active.problem()).replace('\n', "; "));
        }
        self.active.send_replace(active);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use object_store::memory::InMemory;
    use tokio::task::JoinHandle;
    use tokio::time::timeout;
    use tokio_util::sync::CancellationToken;
    use towpath_shared_log::SharedLog;
    use towpath_shared_log::fault::{Faults, FaultyStore};

    use super::super::journal::PREFIX;
    use super::super::lease::{LeaseHolder, RENEW_EVERY};
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn memory() -> Arc<FaultyStore> {
        FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(1, 0), Faults::NONE)
    }

    /// Starts an active service. Aborting the task simulates its crash.
    async fn active(store: &Arc<FaultyStore>, who: &str) -> (Journal, JoinHandle<()>) {
        let (env, store) = (Env::seeded(2, 0), store.clone() as Arc<dyn ObjectStore>);
        let journal = Journal::open(store.clone(), env.clone(), who).await.unwrap();
        let holder = LeaseHolder::new(store, env, journal.instance(), who.to_owned());
        let renewing = tokio::spawn(async move { holder.keep(&CancellationToken::new()).await });
        (journal, renewing)
    }

    async fn standby(store: &Arc<FaultyStore>, seed: u64) -> Succession {
        let who = format!("standby {seed}");
        Succession::open(store.clone(), Env::seeded(seed, 0), who).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_waits_while_the_active_service_lives_and_takes_over_within_seconds_of_its_death() {
        let (store, env) = (memory(), Env::seeded(9, 0));
        let (first, renewing) = active(&store, "first").await;
        let waiting = standby(&store, 3).await;
        assert_eq!(waiting.active().borrow().who, "first");
        let taken = tokio::spawn(waiting.journal());
        env.sleep(HOUR).await;
        assert!(!taken.is_finished());
        renewing.abort();
        let killed_at = env.elapsed();
        taken.await.unwrap().check_ownership().unwrap();
        let after = env.elapsed() - killed_at;
        assert!(after >= RENEW_EVERY * 2 && after < Duration::from_secs(8), "{after:?}");
        assert!(matches!(first.check_superseded().await, Err(LinkerError::Superseded { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_dies_before_its_first_renewal_is_replaced_too() {
        let store = memory();
        Journal::open(store.clone(), Env::seeded(2, 0), "first").await.unwrap();
        let waiting = standby(&store, 3).await;
        timeout(Duration::from_secs(8), waiting.journal()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_lease_and_an_empty_store_are_taken_over_at_once() {
        let (store, env) = (memory(), Env::seeded(9, 0));
        let first = standby(&store, 3).await.journal().await;
        LeaseHolder::new(store.clone(), env.clone(), first.instance(), "first".into()).release().await;
        standby(&store, 4).await.journal().await;
        assert_eq!(env.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn one_of_several_standbys_wins_and_the_others_wait_for_it() {
        let (store, env) = (memory(), Env::seeded(9, 0));
        let (_, renewing) = active(&store, "first").await;
        let waiting = [standby(&store, 3).await, standby(&store, 4).await, standby(&store, 5).await];
        let seen: Vec<_> = waiting.iter().map(Succession::active).collect();
        let mut taken: Vec<_> = waiting.map(|one| tokio::spawn(one.journal())).into();
        env.sleep(RENEW_EVERY).await;
        renewing.abort();
        while taken.iter().all(|one| !one.is_finished()) {
            env.sleep(POLL_INTERVAL).await;
        }
        let winner = taken.iter().position(JoinHandle::is_finished).unwrap();
        let journal = taken.remove(winner).await.unwrap();
        // The winner has not written its lease yet.
        env.sleep(RENEW_EVERY).await;
        let who = format!("standby {}", winner + 3);
        let holder = LeaseHolder::new(store.clone(), env.clone(), journal.instance(), who.clone());
        tokio::spawn(async move { holder.keep(&CancellationToken::new()).await });
        env.sleep(HOUR).await;
        journal.check_superseded().await.unwrap();
        assert!(taken.iter().all(|one| !one.is_finished()));
        for active in seen.iter().enumerate().filter(|(index, _)| *index != winner).map(|(_, one)| one) {
            assert_eq!(active.borrow().who, who);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_never_had_a_lease_is_not_taken_for_dead_and_the_fix_is_named() {
        let store = memory();
        // As version 0.1.0 writes it, after a service that had a lease.
        active(&store, "before").await.1.abort();
        let log = SharedLog::open(store.clone(), PREFIX, Env::seeded(2, 0)).await.unwrap();
        let opened = r#"{"by":"old","entry":{"opened":{"at_ms":1,"who":"linking service old"}}}"#;
        log.append(Bytes::from_static(opened.as_bytes())).await.unwrap();
        let waiting = standby(&store, 3).await;
        let active = waiting.active().borrow().clone();
        assert_eq!(active, Active { who: "linking service old".into(), renews_lease: false });
        assert!(active.problem().fixes[0].contains("without --standby"));
        timeout(HOUR, waiting.journal()).await.err().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_the_store_is_nobodys_death() {
        let (store, env) = (memory(), Env::seeded(9, 0));
        let (first, _renewing) = active(&store, "first").await;
        let taken = tokio::spawn(standby(&store, 3).await.journal());
        // The outage is not a multiple of the renewal interval, so the standby may poll before the next
        // renewal.
        let outage = RENEW_EVERY * 30 + POLL_INTERVAL;
        for _ in 0..20 {
            env.sleep(HOUR / 60).await;
            store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
            env.sleep(outage).await;
            store.set_faults(Faults::NONE);
        }
        env.sleep(outage).await;
        assert!(!taken.is_finished());
        first.check_superseded().await.unwrap();
    }
}
