//! Checks whether clusters are reachable. Each cluster is probed every two seconds over a dedicated
//! connection, so that an outage is detected within seconds even if other requests are blocked. Status,
//! `/readyz`, metrics, alerts and the log report the result. The same connection queries bundled brokers for
//! their status.
//!
//! An established connection survives the rotation of its password, so some probes also log in again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_wire::client::{Client, ClientConfig, ClientError, Sasl, Secret, To};
use towpath_wire::private::{BrokersStatus, MIRROR_APPEND};

use super::addresses::Addresses;
use crate::config::ServiceConfig;
use crate::error::{LinkerError, Side};
use crate::own_delay::with_own_delay;
use crate::safeguard::Safeguard;

/// Time between two probes of a cluster.
pub const ASK_EVERY: Duration = Duration::from_secs(2);
/// The timeout of a probe on an open connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a new connection. TLS and SASL take several round trips, possibly to another continent. A
/// broker also delays its response to a wrong password, the bundled broker by up to 3 s.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// A cluster that does not respond for this long has an outage. A quick broker restart does not count.
const OUTAGE_AFTER: Duration = Duration::from_secs(6);
/// If the service's own timers are this late, a probe's timeout says nothing about the cluster.
const OWN_DELAY_MAX: Duration = Duration::from_millis(500);
/// After this many such timeouts in a row they count, so that a starved service still reports an outage.
const STARVED_PROBES_MAX: u32 = 8;
/// The limit on addresses that are tried concurrently. A response from any broker suffices.
const ADDRESSES_MAX: usize = 16;
/// A probe logs in again once in this many topic checks.
const TOPIC_CHECKS_PER_LOGIN: u32 = 3;

/// The latest probe results of the configured clusters.
pub struct Reachability {
    /// Where the bootstrap addresses lead.
    pub addresses: Addresses,
    env: Env,
    login_interval: Duration,
    clusters: BTreeMap<String, Probed>,
}

/// A cluster that does not respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreachable {
    /// The time of the last response, or of the first probe if there was none, in ms since the epoch.
    pub since_ms: i64,
    /// Why the last probe failed.
    pub failure: ProbeFailure,
}

/// The error of a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeFailure {
    pub reason: String,
    pub is_login_rejected: bool,
    /// Present if the cause is a security setting, which a restart of the cluster does not correct.
    pub fix: Option<String>,
}

/// What a probe has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The cluster cannot be reached any more.
    Lost,
    /// The cluster responds again, after an outage of this many milliseconds.
    Back(u64),
    /// The cluster responds again before its silence has counted as an outage. The times are those of the
    /// responses before and after it, in ms since the epoch.
    Interrupted { since_ms: i64, until_ms: i64 },
}

/// What a bundled broker has reported about the brokers of its store.
#[derive(Clone, Debug, Default)]
pub struct ObservedBrokers {
    /// The time of the last status, in ms since the epoch, and that status.
    pub latest: Option<(i64, BrokersStatus)>,
    /// The message and the fix, if the last query failed.
    pub error: Option<(String, String)>,
}

struct Probed {
    config: ClientConfig,
    /// The client of the last successful probe, which is tried first.
    client: tokio::sync::Mutex<Option<Client>>,
    history: Mutex<ProbeHistory>,
}

/// Monotonic times are those of the environment's clock.
#[derive(Default)]
struct ProbeHistory {
    answered_ms: Option<i64>,
    /// When the first of the consecutive failed probes was sent.
    unanswered: Option<Duration>,
    starved_probes: u32,
    unreachable: Option<Unreachable>,
    /// When the last outage ended.
    back_at: Option<Duration>,
    /// When a probe last logged in although it had a connection.
    login_at: Duration,
    brokers: Option<ObservedBrokers>,
    listed: ListedBrokers,
}

/// The brokers in the probes' metadata. A cluster omits a broker that has stopped, while the others respond.
#[derive(Default)]
struct ListedBrokers {
    latest: BTreeSet<i32>,
    latest_ms: i64,
    /// When each missing broker was last listed.
    missing: BTreeMap<i32, i64>,
    ended_absences: Vec<(i64, i64)>,
}

impl ListedBrokers {
    fn observe(&mut self, listed: BTreeSet<i32>, now_ms: i64) {
        for id in self.latest.difference(&listed) {
            self.missing.insert(*id, self.latest_ms);
        }
        for id in &listed {
            if let Some(since_ms) = self.missing.remove(id) {
                self.ended_absences.push((since_ms, now_ms));
            }
        }
        self.latest = listed;
        self.latest_ms = now_ms;
    }
}

impl Reachability {
    /// Covers the clusters in `config`, without probing them yet.
    ///
    /// # Errors
    /// A cluster's configuration is invalid.
    pub fn new(config: &ServiceConfig, env: &Env) -> Result<Reachability, LinkerError> {
        let asked = |name: &String| -> Result<(String, Probed), LinkerError> {
            let config = config.client(name)?.with_request_timeout(CONNECT_MAX);
            Ok((name.clone(), Probed { config, client: Default::default(), history: Mutex::default() }))
        };
        let clusters = config.clusters.keys().map(asked).collect::<Result<_, LinkerError>>()?;
        let login_interval = Duration::from_millis(config.limits.topic_check_ms) * TOPIC_CHECKS_PER_LOGIN;
        Ok(Reachability { addresses: Addresses::new(config), env: env.clone(), login_interval, clusters })
    }

    /// Probes the cluster once. Does nothing if the cluster is not configured.
    pub async fn ask(&self, cluster: &str) -> Option<Change> {
        let asked = self.clusters.get(cluster)?;
        let (at, at_ms) = (self.env.elapsed(), self.env.now_ms());
        let (answer, own_delay) =
            with_own_delay(&self.env, Box::pin(asked.answer(&self.env, self.login_interval))).await;
        let mut history = asked.history.lock();
        let was_starved = own_delay >= OWN_DELAY_MAX && Safeguard::OwnDelayExcused.is_on();
        let has_timed_out = self.env.elapsed() >= at + PROBE_TIMEOUT;
        history.starved_probes = if was_starved && answer.is_err() { history.starved_probes + 1 } else { 0 };
        match answer {
            Ok(()) => {
                // A frozen broker fails no probe if it resumes while the probe connects again.
                if has_timed_out && !was_starved {
                    history.unanswered.get_or_insert(at);
                }
                history.answer(self.env.elapsed(), self.env.now_ms())
            }
            Err(_) if has_timed_out && (1..=STARVED_PROBES_MAX).contains(&history.starved_probes) => None,
            Err(error) => {
                let failure = ProbeFailure::of(&error, &asked.config);
                history.record_failure((at, at_ms), self.env.elapsed(), failure)
            }
        }
    }

    /// For each broker that has returned to the cluster's metadata since the last call, when it was listed
    /// before and after its absence, in ms since the epoch.
    pub fn take_broker_absences(&self, cluster: &str) -> Vec<(i64, i64)> {
        let Some(probed) = self.clusters.get(cluster) else { return Vec::new() };
        let mut history = probed.history.lock();
        std::mem::take(&mut history.listed.ended_absences)
    }

    /// Updates the status of a bundled broker. Call this after [`Reachability::ask`].
    pub async fn describe_brokers(&self, cluster: &str) {
        let Some(probed) = self.clusters.get(cluster) else { return };
        let Some(client) = probed.client.lock().await.clone() else {
            if let Some(observed) = &mut probed.history.lock().brokers {
                observed.error =
                    Some(("no broker responds".into(), "check that the brokers are running".into()));
            }
            return;
        };
        if !client.supports(MIRROR_APPEND, 0) {
            return;
        }
        let Ok(described) = timeout(PROBE_TIMEOUT, super::brokers::describe(&client, Side::Target)).await
        else {
            return;
        };
        let mut history = probed.history.lock();
        let observed = history.brokers.get_or_insert_default();
        match described {
            Ok(status) => {
                *observed = ObservedBrokers { latest: Some((self.env.now_ms(), status)), error: None }
            }
            Err(error) => observed.error = Some(error.message_and_fix()),
        }
    }

    /// The clusters of bundled brokers, by name.
    pub fn brokers(&self) -> BTreeMap<String, ObservedBrokers> {
        let clusters = self.clusters.iter();
        clusters
            .filter_map(|(name, probed)| Some((name.clone(), probed.history.lock().brokers.clone()?)))
            .collect()
    }

    /// Forgets the client and the state of a cluster that no family uses.
    pub async fn forget(&self, cluster: &str) {
        if let Some(asked) = self.clusters.get(cluster) {
            *asked.client.lock().await = None;
            *asked.history.lock() = ProbeHistory::default();
        }
    }

    /// Clusters that cannot be reached now, by name.
    pub fn unreachable(&self) -> BTreeMap<String, Unreachable> {
        let unreachable = |(name, asked): (&String, &Probed)| {
            Some((name.clone(), asked.history.lock().unreachable.clone()?))
        };
        self.clusters.iter().filter_map(unreachable).collect()
    }

    /// Whether the cluster could not be reached at some time since `start`, on the monotonic clock: that
    /// explains requests that failed since then.
    pub fn was_unreachable_since(&self, cluster: &str, start: Duration) -> bool {
        self.clusters.get(cluster).is_some_and(|asked| {
            let history = asked.history.lock();
            history.unreachable.is_some() || history.back_at.is_some_and(|back_at| back_at >= start)
        })
    }

    /// The cluster's addresses, as `--bootstrap-server` takes them.
    pub fn bootstrap(&self, cluster: &str) -> String {
        self.clusters.get(cluster).map(|asked| asked.config.bootstrap.join(",")).unwrap_or_default()
    }
}

impl ProbeFailure {
    fn of(error: &ClientError, config: &ClientConfig) -> ProbeFailure {
        let fix = match error {
            ClientError::Authentication { fix, .. } => {
                Some(login_fix(config.security.sasl.as_ref().and_then(Sasl::password), fix))
            }
            ClientError::Config { fix, .. } | ClientError::Tls { fix, .. } => Some(fix.clone()),
            _ => None,
        };
        ProbeFailure { reason: error.to_string(), is_login_rejected: is_rejected_login(error), fix }
    }
}

fn is_rejected_login(error: &ClientError) -> bool {
    matches!(error, ClientError::Authentication { .. })
}

/// Files are read again while the service runs, but its environment is not. `advice` is the client's own fix.
fn login_fix(password: Option<&Secret>, advice: &str) -> String {
    match password {
        Some(Secret::File(path)) => format!(
            "write the current password to {}, which the service reads for each new connection; if the password is \
             correct, {advice}",
            path.display()
        ),
        Some(Secret::Env(name)) => format!(
            "restart the linking service with the current password in {name}; if the password is correct, {advice}"
        ),
        Some(Secret::Literal(_)) => {
            format!("{advice}; the service reads that file for each new connection")
        }
        None => format!("{advice}; if you change the service's configuration or environment, restart it"),
    }
}

impl Probed {
    /// Fails only if a new connection is due, and the cluster rejects its login.
    async fn check_login(&self, client: &Client, interval: Duration) -> Result<(), ClientError> {
        let now = client.env().elapsed();
        let is_due = now >= self.history.lock().login_at + interval;
        if !is_due || self.config.security.sasl.is_none() {
            return Ok(());
        }
        self.history.lock().login_at = now;
        match timeout(CONNECT_MAX, client.connection(To::Any)).await {
            Ok(Ok(connection)) => connection.close(),
            Ok(Err(error)) if is_rejected_login(&error) => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
        Ok(())
    }

    async fn answer(&self, env: &Env, login_interval: Duration) -> Result<(), ClientError> {
        let mut client = self.client.lock().await;
        let mut addresses = self.config.bootstrap.clone();
        if let Some(known) = client.take() {
            if let Ok(Ok(metadata)) = timeout(PROBE_TIMEOUT, known.metadata::<&str>(&[])).await {
                self.history.lock().listed.observe(metadata.brokers.keys().copied().collect(), env.now_ms());
                // After a rejection the connection is dropped, so that every later probe has to log in.
                self.check_login(&known, login_interval).await?;
                *client = Some(known);
                return Ok(());
            }
            // That client's connection may hang while other brokers respond.
            let brokers = known.brokers().into_iter().map(|broker| broker.address);
            addresses.extend(brokers.filter(|address| !self.config.bootstrap.contains(address)));
        }
        for address in self.config.pin.brokers() {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.truncate(ADDRESSES_MAX);
        let config = ClientConfig { connect_timeout: CONNECT_MAX, ..self.config.clone() };
        config.validate()?;
        let mut attempts = FuturesUnordered::new();
        for address in addresses {
            attempts.push(Client::connect_through(address, config.clone(), env.clone()));
        }
        let mut reason = ClientError::NoBroker { what: "any broker".to_owned() };
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connected) => {
                    *client = Some(connected);
                    return Ok(());
                }
                // Kafka's own tools connect to a switched address, so only this reason explains the outage.
                Err(_) if reason.is_other_cluster() => {}
                // A broker that is down must not hide that the others reject the login.
                Err(error) if is_rejected_login(&reason) && !error.is_other_cluster() => {}
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }
}

impl ProbeHistory {
    fn answer(&mut self, now: Duration, now_ms: i64) -> Option<Change> {
        let answered_ms = self.answered_ms.replace(now_ms);
        let unanswered = self.unanswered.take();
        let Some(unreachable) = self.unreachable.take() else {
            return unanswered
                .and(answered_ms)
                .map(|since_ms| Change::Interrupted { since_ms, until_ms: now_ms });
        };
        self.back_at = Some(now);
        Some(Change::Back(u64::try_from(now_ms - unreachable.since_ms).unwrap_or(0)))
    }

    /// Records a failed probe. `asked` is when it was sent, on the monotonic clock and in ms since the epoch.
    fn record_failure(
        &mut self,
        asked: (Duration, i64),
        now: Duration,
        failure: ProbeFailure,
    ) -> Option<Change> {
        let unanswered = *self.unanswered.get_or_insert(asked.0);
        if let Some(unreachable) = &mut self.unreachable {
            unreachable.failure = failure;
            return None;
        }
        let since_ms = *self.answered_ms.get_or_insert(asked.1);
        if now.saturating_sub(unanswered) < OUTAGE_AFTER {
            return None;
        }
        self.unreachable = Some(Unreachable { since_ms, failure });
        Some(Change::Lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A probe at this second that fails a moment later.
    fn refused(history: &mut ProbeHistory, at_s: u64) -> Option<Change> {
        let at = Duration::from_secs(at_s);
        history.record_failure((at, at.as_millis() as i64), at + Duration::from_millis(1), refusal(at_s))
    }

    fn refusal(at_s: u64) -> ProbeFailure {
        ProbeFailure { reason: format!("refused at {at_s}"), ..ProbeFailure::default() }
    }

    #[test]
    fn only_a_password_in_the_environment_needs_a_restart() {
        let restarts = |password: Secret| login_fix(Some(&password), "check the user").contains("restart");
        assert!(!restarts(Secret::File("password".into())) && !restarts(Secret::Literal("pencil".into())));
        assert!(restarts(Secret::Env("PASSWORD".into())));
    }

    #[test]
    fn a_broker_that_returns_was_absent_and_a_new_one_was_not() {
        let mut listed = ListedBrokers::default();
        for (now_ms, ids) in
            [(0, vec![1, 2]), (2, vec![1, 2, 3]), (4, vec![1, 3]), (6, vec![1]), (8, vec![1, 2])]
        {
            listed.observe(BTreeSet::from_iter(ids), now_ms);
        }
        assert_eq!(listed.ended_absences, [(2, 8)]);
    }

    fn answered(history: &mut ProbeHistory, at_s: u64) -> Option<Change> {
        history.answer(Duration::from_secs(at_s), at_s as i64 * 1_000)
    }

    #[test]
    fn an_outage_begins_with_the_last_answer_and_is_reported_once_and_its_end_at_once() {
        let mut history = ProbeHistory::default();
        assert_eq!(answered(&mut history, 10), None);
        assert_eq!([12, 14, 16].map(|at_s| refused(&mut history, at_s)), [None, None, None]);
        assert_eq!(refused(&mut history, 18), Some(Change::Lost));
        assert_eq!(refused(&mut history, 20), None);
        let unreachable = Unreachable { since_ms: 10_000, failure: refusal(20) };
        assert_eq!(history.unreachable, Some(unreachable));
        assert_eq!(answered(&mut history, 22), Some(Change::Back(12_000)));
        assert_eq!((history.unreachable.clone(), answered(&mut history, 24)), (None, None));
    }

    #[test]
    fn a_broker_that_restarts_at_once_is_no_outage_and_neither_is_a_service_that_slept() {
        let mut history = ProbeHistory::default();
        answered(&mut history, 10);
        assert_eq!([12, 14, 16].map(|at_s| refused(&mut history, at_s)), [None, None, None]);
        let interrupted = Change::Interrupted { since_ms: 10_000, until_ms: 17_000 };
        assert_eq!((answered(&mut history, 17), answered(&mut history, 19)), (Some(interrupted), None));
        // After an hour without probes, a single failed probe is not an outage.
        assert_eq!(refused(&mut history, 3_600), None);
    }

    #[test]
    fn a_cluster_that_never_answered_is_unreachable_since_it_was_asked() {
        let mut history = ProbeHistory::default();
        assert_eq!((refused(&mut history, 3), refused(&mut history, 9)), (None, Some(Change::Lost)));
        assert_eq!(history.unreachable.unwrap().since_ms, 3_000);
    }
}
