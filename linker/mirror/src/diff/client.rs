//! The librdkafka consumer that reads a cluster for the diff, and its settings.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::client::OAuthToken;
use rdkafka::config::{ClientConfig as Settings, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use towpath_env::Problem;
use towpath_env::rate_limit::RateLimit;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::{ClientConfig, FetchSize, Redactor, Sasl};

use super::login::{self, Secrets};

/// The maximum size of one fetch, per broker and per partition.
const FETCH_BYTES_MAX: usize = 8 << 20;
const FETCH_PARTITION_BYTES_MAX: usize = 1 << 20;
const USUAL_SIZE: FetchSize = FetchSize::new(FETCH_BYTES_MAX, FETCH_BYTES_MAX);
/// The bindings do not report throttling. After this long without a record or an error, a quota is assumed to
/// discard the fetches.
const THROTTLING_SUSPECTED_AFTER: Duration = Duration::from_secs(6);
/// Each change of the size takes a new consumer, so the usual size returns in one step, after this time.
const REDUCED_SIZE_DURATION: Duration = Duration::from_secs(60);
/// Bytes of records that librdkafka reads ahead for one side of one family, in KiB.
const READ_AHEAD_KIB_MAX: usize = 16 << 10;
/// `fetch.wait.max.ms`. A reader only requests offsets that exist, so an empty response means the end of a
/// partition. A longer wait would delay the next job, and a move whose consumers are paused.
const FETCH_WAIT_MS: u32 = 1;
/// Minimum time between two log lines about errors of one reader.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Leaders are looked up in advance only if a job has at most this many new topics.
const LEADER_LOOKUPS_MAX: usize = 8;
/// The expiry for an access token that states none, in ms since the epoch. The consumer is replaced when such
/// a token changes.
const NEVER_MS: i64 = 253_402_300_799_000;
const LEADER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Most events that are read to explain a failed login.
const QUEUED_ERRORS_MAX: usize = 100;

/// A consumer that is replaced when its credentials have changed: librdkafka reads password, certificate and
/// key once, and fails at every connection after a rotation. It is also replaced after it has stalled,
/// and to change the size of its fetches.
pub(super) struct Consumer {
    cluster: String,
    config: ClientConfig,
    side: Side,
    pub(super) committed: bool,
    current: RefCell<ActiveConsumer>,
    reduced: Cell<Option<ReducedFetchSize>>,
}

#[derive(Clone, Copy)]
struct ReducedFetchSize {
    size: FetchSize,
    at: Duration,
}

struct ActiveConsumer {
    consumer: Arc<BaseConsumer<LogContext>>,
    credentials: Secrets,
    size: FetchSize,
    has_stalled: bool,
    /// Partitions that were paused and not resumed yet.
    paused: BTreeSet<(String, i32)>,
    /// The topics that this consumer has read, whose leaders librdkafka therefore knows.
    topics: BTreeSet<String>,
}

impl Consumer {
    /// Connects in the background.
    ///
    /// # Errors
    /// A secret cannot be read, or librdkafka rejects the configuration.
    pub(super) fn open(cluster: &Cluster, side: Side, committed: bool) -> Result<Consumer, LinkerError> {
        let (name, config) = (cluster.name.clone(), cluster.config.clone());
        let current = RefCell::new(ActiveConsumer::open(&name, &config, side, committed, USUAL_SIZE)?);
        Ok(Consumer { cluster: name, config, side, committed, current, reduced: Cell::default() })
    }

    /// The current consumer. It stays usable after [`Consumer::renew`] has replaced it.
    pub(super) fn get(&self) -> Arc<BaseConsumer<LogContext>> {
        self.current.borrow().consumer.clone()
    }

    /// Remembers which partitions are paused, since librdkafka keeps a pause across assignments.
    pub(super) fn note_paused(&self, partitions: impl IntoIterator<Item = (String, i32)>) {
        self.current.borrow_mut().paused.extend(partitions);
    }

    /// The partitions paused since the last call.
    pub(super) fn take_paused(&self) -> BTreeSet<(String, i32)> {
        std::mem::take(&mut self.current.borrow_mut().paused)
    }

    /// Looks up the leaders of topics that are new to this consumer. librdkafka itself looks for missing
    /// leaders only once a second, and a move waits for what is read while its consumers are paused.
    pub(super) fn look_up_leaders<'t>(&self, topics: impl Iterator<Item = &'t str>) {
        let current = &mut *self.current.borrow_mut();
        let new: BTreeSet<&str> = topics.filter(|topic| !current.topics.contains(*topic)).collect();
        // Each topic takes one request. For many topics, librdkafka's own lookup after a second is faster.
        if new.len() <= LEADER_LOOKUPS_MAX {
            for &topic in &new {
                if let Err(error) = current.consumer.fetch_metadata(Some(topic), LEADER_LOOKUP_TIMEOUT) {
                    tracing::debug!(cluster = self.cluster, topic, %error, "cannot look up leaders; librdkafka retries");
                    break;
                }
            }
        }
        current.topics.extend(new.into_iter().map(str::to_owned));
    }

    /// Makes the next [`Consumer::renew`] replace the consumer. librdkafka does not recover from every
    /// outage: it may never reconnect after a Metadata response without brokers, which the last KRaft broker
    /// sends while it shuts down.
    pub(super) fn note_stalled(&self) {
        self.current.borrow_mut().has_stalled = true;
    }

    fn size(&self) -> FetchSize {
        self.reduced.get().map_or(USUAL_SIZE, |reduced| reduced.size)
    }

    /// Call this while no record arrives. Returns whether the next [`Consumer::renew`] shrinks the fetches.
    pub(super) fn shrink_fetches(&self, silence: Duration, now: Duration) -> bool {
        let mut size = self.size();
        let was_tried =
            self.reduced.get().is_none_or(|reduced| now >= reduced.at + THROTTLING_SUSPECTED_AFTER);
        let has_error = self.get().context().last.lock().is_some();
        if silence < THROTTLING_SUSPECTED_AFTER || !was_tried || has_error || !size.can_shrink() {
            return false;
        }
        // Two steps at once, because each attempt takes seconds.
        size.shrink();
        size.shrink();
        self.reduced.set(Some(ReducedFetchSize { size, at: now }));
        true
    }

    /// Call this before a job.
    pub(super) fn restore_fetches(&self, now: Duration) {
        self.reduced.set(self.reduced.get().filter(|reduced| now < reduced.at + REDUCED_SIZE_DURATION));
    }

    /// Replaces the consumer if the credentials or the fetch size have changed or it has stalled, and returns
    /// whether it did. The new one has nothing assigned.
    pub(super) fn renew(&self) -> bool {
        if let Err(error) = login::ensure_ticket(&self.config) {
            tracing::info!(cluster = self.cluster, %error, "cannot renew the Kerberos ticket; retrying");
        }
        let reason = if Secrets::read(&self.config) != self.current.borrow().credentials {
            "its credentials changed"
        } else if self.current.borrow().has_stalled {
            "it received no records"
        } else if self.current.borrow().size != self.size() {
            "the size of its fetches changed"
        } else {
            return false;
        };
        match ActiveConsumer::open(&self.cluster, &self.config, self.side, self.committed, self.size()) {
            Ok(renewed) => {
                tracing::info!(cluster = self.cluster, "reconnecting the diff consumer because {reason}");
                *self.current.borrow_mut() = renewed;
                true
            }
            // A file is half-written, or the certificate was replaced before its key.
            Err(error) => {
                tracing::info!(cluster = self.cluster, %error, "cannot replace the diff consumer; retrying");
                false
            }
        }
    }
}

impl ActiveConsumer {
    fn open(
        cluster: &str,
        config: &ClientConfig,
        side: Side,
        committed: bool,
        size: FetchSize,
    ) -> Result<ActiveConsumer, LinkerError> {
        // The secrets are read before the consumer reads them, so that the next check detects a change in
        // between.
        let credentials = Secrets::read(config);
        let context = LogContext::new(side, config);
        let mut settings = settings(config, side)?;
        let _trust_store = login::trust_partial_chains(&mut settings, config)
            .map_err(LinkerError::cluster(side, "configure the diff consumer"))?;
        if towpath_env::simulation::is_active() {
            // A simulated address must not be dialed.
            settings.remove("bootstrap.servers");
        }
        if size != USUAL_SIZE {
            // librdkafka requires that a fetch is at least as large as a request.
            let bytes = size.bytes().to_string();
            settings.set("fetch.max.bytes", &bytes).set("message.max.bytes", &bytes);
        }
        if committed {
            settings.set("isolation.level", "read_committed");
        }
        let consumer: BaseConsumer<LogContext> =
            settings.create_with_context(context).map_err(|error| LinkerError::Config {
                place: format!("cluster {cluster}"),
                problem: match error {
                    // The value may be a secret.
                    KafkaError::ClientConfig(_, _, key, _) => format!("librdkafka rejects the setting {key}"),
                    error => {
                        let reason = Redactor::new(config.security.sasl.as_ref()).redact(&error.to_string());
                        format!("librdkafka rejects the configuration: {reason}")
                    }
                },
                fix: "correct the cluster's `security:` in the service configuration".into(),
            })?;
        if config.security.sasl.as_ref().is_some_and(Sasl::takes_token) {
            // Without an assignment, this poll only requests an access token, which every connection needs.
            let _ = consumer.poll(Duration::ZERO);
        }
        Ok(ActiveConsumer {
            consumer: Arc::new(consumer),
            credentials,
            size,
            has_stalled: false,
            paused: BTreeSet::new(),
            topics: BTreeSet::new(),
        })
    }
}

/// Whether a consumer can log in to the cluster. Blocks.
pub fn check_login(cluster: &str, config: &ClientConfig) -> Result<(), Problem> {
    let consumer = ActiveConsumer::open(cluster, config, Side::Source, false, USUAL_SIZE)
        .map_err(|error| {
            let (message, fix) = error.message_and_fix();
            Problem::new(message, fix)
        })?
        .consumer;
    let Err(error) = consumer.fetch_metadata(None, config.connect_timeout) else { return Ok(()) };
    // The queued error events contain the cause.
    for _ in 0..QUEUED_ERRORS_MAX {
        let _ = consumer.poll(Duration::ZERO);
    }
    let fix = match config.security.sasl.as_ref().map(Sasl::mechanism_name) {
        Some("GSSAPI") => "install Cyrus SASL's GSSAPI module (Debian: libsasl2-modules-gssapi-mit)",
        _ => "check the broker's log; TOWPATH_LOG=debug shows librdkafka's log",
    };
    Err(Problem::new(consumer.context().last_error().unwrap_or_else(|| error.to_string()), fix))
}

/// Client id and group id of the diff's readers of a cluster.
pub fn reader_name(config: &ClientConfig) -> String {
    format!("{}-diff", config.client_id)
}

/// The settings of a reader of the cluster that `config` leads to.
///
/// # Errors
/// A secret cannot be read, or TLS is configured in a way that librdkafka has no setting for.
fn settings(config: &ClientConfig, side: Side) -> Result<Settings, LinkerError> {
    let name = reader_name(config);
    let mut settings = Settings::new();
    // librdkafka accepts any cluster ID. Through a switched bootstrap name, it would compare a cluster with
    // itself.
    let brokers = config.pin.brokers();
    let bootstrap = if brokers.is_empty() { &config.bootstrap } else { &brokers };
    settings
        .set("bootstrap.servers", bootstrap.join(","))
        .set("client.id", &name)
        // librdkafka assigns partitions only to a consumer with a group id. The group is never joined,
        // nothing is committed, and offsets are always given.
        .set("group.id", &name)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("auto.offset.reset", "error")
        .set("allow.auto.create.topics", "false")
        // The bundled broker gets aborted records like all others, so they are compared like all others.
        .set("isolation.level", "read_uncommitted")
        .set("check.crcs", "true")
        .set("enable.partition.eof", "true")
        .set("fetch.min.bytes", "1")
        .set("fetch.wait.max.ms", FETCH_WAIT_MS.to_string())
        .set("fetch.max.bytes", FETCH_BYTES_MAX.to_string())
        .set("max.partition.fetch.bytes", FETCH_PARTITION_BYTES_MAX.to_string())
        // A broker returns at least one batch, even if it exceeds the fetch size.
        .set("receive.message.max.bytes", config.response_bytes_max.to_string())
        .set("queued.max.messages.kbytes", READ_AHEAD_KIB_MAX.to_string())
        // By default a partition is not fetched for a second after a full queue, and for half a second after
        // an error.
        .set("fetch.queue.backoff.ms", "2")
        .set("fetch.error.backoff.ms", "50")
        .set("reconnect.backoff.ms", "50")
        .set("reconnect.backoff.max.ms", "1000")
        .set("socket.nagle.disable", "true")
        .set("socket.keepalive.enable", "true")
        // Towpath does not push its own metrics to the cluster (KIP-714).
        .set("enable.metrics.push", "false")
        .set_log_level(RDKafkaLogLevel::Info);
    login::configure(&mut settings, config)
        .map_err(LinkerError::cluster(side, "configure the diff consumer"))?;
    Ok(settings)
}

/// Provides librdkafka's access tokens, and receives its log. That log needs no operator's attention, because
/// a read without progress fails with the diff's own error.
pub(super) struct LogContext {
    side: Side,
    sasl: Option<Sasl>,
    bootstrap: String,
    redactor: Redactor,
    last: Mutex<Option<String>>,
    /// While a cluster is down, librdkafka reports each failed connection to each broker, in varying words.
    log_limit: RateLimit,
}

impl LogContext {
    pub(super) fn new(side: Side, config: &ClientConfig) -> LogContext {
        let (sasl, bootstrap) =
            (config.security.sasl.clone(), config.bootstrap.first().cloned().unwrap_or_default());
        let redactor = Redactor::new(sasl.as_ref());
        LogContext {
            side,
            sasl,
            bootstrap,
            redactor,
            last: Mutex::default(),
            log_limit: RateLimit::every(LOG_INTERVAL),
        }
    }

    /// Returns and clears the last error that librdkafka reported.
    pub(super) fn last_error(&self) -> Option<String> {
        self.last.lock().take()
    }
}

impl ClientContext for LogContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let sasl = self.sasl.as_ref().ok_or("there are no credentials")?;
        let token = login::access_token(sasl, &self.bootstrap)?;
        Ok(OAuthToken {
            token: token.text,
            principal_name: sasl.principal_name(),
            lifetime_ms: token.expires_at_ms.unwrap_or(NEVER_MS),
        })
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(side = %self.side, ?level, facility, "librdkafka: {}", self.redactor.redact(message));
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // The end of a partition is reported here too; the reader gets it from the poll.
        if matches!(error, KafkaError::Global(RDKafkaErrorCode::PartitionEOF)) {
            return;
        }
        let reason = self.redactor.redact(reason);
        match self.log_limit.due() {
            Some(0) => tracing::info!(side = %self.side, %error, "diff consumer: {reason}"),
            Some(more) => {
                tracing::info!(side = %self.side, %error, "diff consumer: {reason} ({more} more since the last message)");
            }
            None => tracing::debug!(side = %self.side, %error, "diff consumer: {reason}"),
        }
        // `AllBrokersDown` only sums up the errors before it, which say why.
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            *self.last.lock() = Some(reason);
        }
    }
}

impl ConsumerContext for LogContext {}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use towpath_wire::client::{Mechanism, Protocol, Secret, Security, Tls};

    use super::*;

    #[test]
    fn a_reader_of_a_pinned_cluster_avoids_the_bootstrap_name() {
        let config = ClientConfig::plaintext("name:1");
        config.pin.set("source");
        config.pin.restore("source", vec!["broker:1".to_owned()]);
        assert_eq!(settings(&config, Side::Source).unwrap().get("bootstrap.servers"), Some("broker:1"));
    }

    fn config(security: Security) -> ClientConfig {
        ClientConfig::new("a:1,b:2", security)
    }

    #[test]
    fn a_reader_reads_aborted_records_and_leaves_no_trace() {
        let settings = settings(&config(Security::default()), Side::Source).unwrap();
        for (key, value) in [
            ("bootstrap.servers", "a:1,b:2"),
            ("isolation.level", "read_uncommitted"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "error"),
            ("allow.auto.create.topics", "false"),
            ("check.crcs", "true"),
            ("security.protocol", "PLAINTEXT"),
        ] {
            assert_eq!(settings.get(key), Some(value), "{key}");
        }
        settings.create_native_config().unwrap();
    }

    #[test]
    fn a_consumer_is_replaced_when_its_password_or_certificates_have_changed_and_only_then() {
        let folder = tempfile::tempdir().unwrap();
        let (password, ca) = (folder.path().join("password"), folder.path().join("ca.pem"));
        let authority = |name: &str| {
            let key = rcgen::KeyPair::generate().unwrap();
            rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap().self_signed(&key).unwrap().pem()
        };
        std::fs::write(&password, "first").unwrap();
        std::fs::write(&ca, authority("one")).unwrap();
        let sasl = Sasl::new(Mechanism::Plain, "link", Secret::File(password.clone()));
        let tls = Tls { ca: Some(ca.clone()), ..Tls::default() };
        // Nothing is assigned, and nothing listens there.
        let config = ClientConfig::new(
            "127.0.0.1:1",
            Security { protocol: Protocol::SaslSsl, sasl: Some(sasl), tls: Some(tls) },
        );
        let current =
            RefCell::new(ActiveConsumer::open("legacy", &config, Side::Source, false, USUAL_SIZE).unwrap());
        let consumer = Consumer {
            cluster: "legacy".into(),
            config,
            side: Side::Source,
            committed: false,
            current,
            reduced: Cell::default(),
        };
        let first = consumer.get();
        assert!(!consumer.renew());
        std::fs::write(&password, "second\n").unwrap();
        assert!(consumer.renew() && !Arc::ptr_eq(&first, &consumer.get()));
        assert!(!consumer.renew());
        // A half-written file is not used, and is read again later.
        std::fs::write(&ca, "-----BEGIN").unwrap();
        let second = consumer.get();
        assert!(!consumer.renew() && Arc::ptr_eq(&second, &consumer.get()));
        std::fs::write(&ca, authority("two")).unwrap();
        assert!(consumer.renew());
    }

    #[test]
    fn a_silent_consumer_is_replaced_by_one_with_smaller_fetches_for_a_while() {
        let mock = rdkafka::mocking::MockCluster::new(1).unwrap();
        let config = ClientConfig::plaintext(&mock.bootstrap_servers());
        let current =
            RefCell::new(ActiveConsumer::open("legacy", &config, Side::Source, true, USUAL_SIZE).unwrap());
        let consumer = Consumer {
            cluster: "legacy".into(),
            config,
            side: Side::Source,
            committed: true,
            current,
            reduced: Cell::default(),
        };
        assert!(!consumer.shrink_fetches(Duration::ZERO, Duration::ZERO));
        let mut now = Duration::ZERO;
        while consumer.shrink_fetches(THROTTLING_SUSPECTED_AFTER, now) {
            assert!(!consumer.shrink_fetches(THROTTLING_SUSPECTED_AFTER, now));
            now += THROTTLING_SUSPECTED_AFTER;
        }
        assert!(consumer.renew() && !consumer.current.borrow().size.can_shrink());
        consumer.restore_fetches(now);
        assert!(!consumer.renew());
        consumer.restore_fetches(now + REDUCED_SIZE_DURATION);
        assert!(consumer.renew() && consumer.current.borrow().size == USUAL_SIZE);
    }

    #[test]
    fn only_a_changed_token_without_an_expiry_replaces_the_consumer() {
        let token = tempfile::NamedTempFile::new().unwrap();
        let password = Secret::File(token.path().to_owned());
        let sasl = Sasl::new(Mechanism::OauthBearer, "", password);
        let config =
            config(Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), ..Security::default() });
        let context = LogContext::new(Side::Source, &config);
        assert!(context.generate_oauth_token(None).is_err() && settings(&config, Side::Source).is_err());
        let mut seen = Vec::new();
        for (claims, expected) in [
            (r#"{"sub":"link","exp":1300819380}"#, ("link", 1_300_819_380_000)),
            (r#"{"sub":"link","exp":1300819390}"#, ("link", 1_300_819_390_000)),
            (r#"{"sub":"link"}"#, ("link", NEVER_MS)),
        ] {
            std::fs::write(token.path(), format!("e30.{}.c2ln\n", BASE64.encode(claims))).unwrap();
            let given = context.generate_oauth_token(None).unwrap();
            assert_eq!((&*given.principal_name, given.lifetime_ms), expected);
            seen.push(Secrets::read(&config));
        }
        assert!(seen[0] == seen[1] && seen[1] != seen[2]);
        settings(&config, Side::Source).unwrap().create_native_config().unwrap();
    }

    #[test]
    fn credentials_and_certificates_are_those_of_the_link() {
        let sasl = Sasl::new(Mechanism::ScramSha512, "link", Secret::Literal("hunter2".into()));
        let ca = tempfile::NamedTempFile::new().unwrap();
        let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert;
        std::fs::write(ca.path(), authority.der()).unwrap();
        let tls = Tls { ca: Some(ca.path().into()), server_name: Some("kafka".into()), ..Tls::default() };
        let security = Security { protocol: Protocol::SaslSsl, sasl: Some(sasl), tls: Some(tls) };
        let secured = settings(&config(security.clone()), Side::Source).unwrap();
        assert_eq!(secured.get("sasl.mechanism"), Some("SCRAM-SHA-512"));
        assert_eq!(secured.get("sasl.password"), Some("hunter2"));
        assert_eq!(secured.get("ssl.ca.pem"), Some(authority.pem().as_str()));
        assert_eq!(secured.get("ssl.endpoint.identification.algorithm"), Some("none"));

        let mut without_ca = security;
        without_ca.tls.as_mut().unwrap().ca = None;
        let rejection = settings(&config(without_ca), Side::Target).unwrap_err().to_string();
        assert!(rejection.contains("tls.ca") && !rejection.contains("hunter2"), "{rejection}");
    }
}
