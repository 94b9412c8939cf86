//! One cluster: the login of both of the service's clients, every advertised broker, and a broker's clock.

use std::time::Duration;

use futures::future::join_all;
use towpath_api::doctor::Check;
use towpath_env::{Env, Problem};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::limits::limits;
use towpath_linker_base::cluster::rejected_logins::RejectedLogins;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::outage;
use towpath_linker_mirror::diff::check_login;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};
use towpath_wire::client::{Broker, Client, ClientError, To, TopicPartition};

use super::{Subject, clock, network};
use crate::link::access::permissions::principal;

/// The group coordinator timestamps its records with the broker's clock. Kafka has no request for the time.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Consumers commit every five seconds by default.
const COMMIT_WITHIN: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(250);
const POLLS_WITHOUT_TIME_MAX: u32 = 8;

/// The checks, and the cluster if the login succeeded.
pub(super) async fn check(service: &ServiceConfig, name: &str, env: &Env) -> (Vec<Check>, Option<Cluster>) {
    let subject = Subject(format!("cluster {name}"));
    let connected = async {
        let config = service.client(name).map_err(|error| error.problem())?;
        let client = Client::connect(config.clone(), env.clone()).await.map_err(|error| problem(&error))?;
        Ok(Cluster { name: name.to_owned(), id: client.cluster_id(), client, config })
    };
    let cluster = match connected.await {
        Ok(cluster) => cluster,
        Err(problem) => {
            let unchecked = ["brokers", "diff login", "clock"].map(|check| {
                subject.unknown(check, "not checked without a connection", "fix the login first")
            });
            return ([subject.problem("login", problem)].into_iter().chain(unchecked).collect(), None);
        }
    };
    let security = &cluster.config.security;
    let mechanism =
        security.sasl.as_ref().map(|sasl| format!(" and {}", sasl.mechanism_name())).unwrap_or_default();
    let login = format!(
        "connected to {} with {}{mechanism} as {}",
        cluster.id,
        security.protocol,
        principal(&cluster.config)
    );
    let (brokers, diff, clock) = tokio::join!(
        check_brokers(&subject, &cluster.client),
        check_diff_login(&subject, &cluster),
        check_clock(&subject, &cluster.client, env)
    );
    let network = network::check(&subject, &cluster.client).await;
    let limits = limits(&cluster.client)
        .await
        .into_iter()
        .map(|limit| subject.warn("protocol", limit.message(name), limit.fix));
    let checks = [subject.pass("login", login)]
        .into_iter()
        .chain(brokers)
        .chain([diff, clock])
        .chain(network)
        .chain(limits)
        .collect();
    (checks, Some(cluster))
}

/// The login of this process may succeed although that of a running service is rejected, because the service
/// keeps the environment and the configuration of its start.
pub(super) fn check_running_service(service: &ServiceConfig, env: &Env) -> Vec<Check> {
    let mut checks = Vec::new();
    for rejected in RejectedLogins::new(&service.data).read(env.now_ms()) {
        let alarm = outage::alarm(&rejected);
        let subject = Subject(format!("cluster {}", rejected.cluster));
        checks.push(subject.fail("service login", alarm.cause, alarm.fix.text));
    }
    checks
}

fn problem(error: &ClientError) -> Problem {
    Problem { message: error.to_string(), fixes: error.fix().map(str::to_owned).into_iter().collect() }
}

pub(super) async fn check_brokers(subject: &Subject, client: &Client) -> Vec<Check> {
    let brokers = client.brokers();
    let failure = async |Broker { id, address, .. }: &Broker| {
        let error = client.connection(To::Broker(*id)).await.err()?;
        let mut problem = problem(&error).within(format_args!("broker {id}"));
        if matches!(error, ClientError::Unreachable { .. }) {
            problem.fixes = vec![format!(
                "make {address} reachable from this machine, or correct the broker's advertised.listeners"
            )];
        }
        Some(subject.problem("brokers", problem))
    };
    let failures: Vec<Check> = join_all(brokers.iter().map(failure)).await.into_iter().flatten().collect();
    match (brokers.len(), failures.is_empty()) {
        (0, _) => {
            vec![subject.fail("brokers", "the cluster advertises no broker", "check the brokers' logs")]
        }
        (count, true) => {
            vec![subject.pass("brokers", format!("every advertised broker ({count}) accepts the login"))]
        }
        (_, false) => failures,
    }
}

async fn check_diff_login(subject: &Subject, cluster: &Cluster) -> Check {
    let (name, config) = (cluster.name.clone(), cluster.config.clone());
    let checked = tokio::task::spawn_blocking(move || check_login(&name, &config)).await;
    match checked.unwrap_or_else(|error| Err(Problem::new(error.to_string(), "report this as a bug"))) {
        Ok(()) => subject.pass("diff login", "the diff's librdkafka consumer connects"),
        Err(problem) => subject.problem("diff login", problem),
    }
}

async fn check_clock(subject: &Subject, client: &Client, env: &Env) -> Check {
    let unknown = |why: String, fix: &str| {
        subject.unknown("clock", why, format!("{fix}, or compare the clocks with `date`"))
    };
    if let Some(service) = client.managed_service().filter(|service| service.hides_offsets_topic()) {
        return subject.unknown(
            "clock",
            format!("{service} does not show its clock"),
            "check that this machine uses NTP",
        );
    }
    // All topics, because a request for the offsets topic by name would create it.
    let topic = client.metadata_all().await.ok().and_then(|mut cluster| cluster.topics.remove(OFFSETS_TOPIC));
    let partitions = topic.iter().flat_map(|topic| &topic.partitions);
    let partitions: Vec<_> =
        partitions.map(|partition| TopicPartition::new(OFFSETS_TOPIC, partition.index)).collect();
    if partitions.is_empty() {
        return unknown(
            format!("{OFFSETS_TOPIC} is not visible"),
            &format!("if the cluster has the topic {OFFSETS_TOPIC}, grant Describe on it"),
        );
    }
    let (started, mut previous) = (env.elapsed(), None);
    let mut polls_without_time = 0;
    while env.elapsed() - started < COMMIT_WITHIN {
        let asked_ms = env.now_ms();
        let newest = match list_offsets(client, &partitions, OffsetSpec::MaxTimestamp).await {
            Ok(newest) => newest.into_iter().filter_map(|(id, found)| Some((id, found.ok()?.timestamp_ms))),
            Err(error) => return unknown(error.to_string(), "use Kafka 3.0 or later"),
        };
        let newest: std::collections::BTreeMap<_, _> = newest.collect();
        // Kafka also reports no time while the newest commit is above the high watermark.
        polls_without_time =
            if newest.values().all(|stamp_ms| *stamp_ms < 0) { polls_without_time + 1 } else { 0 };
        if polls_without_time == POLLS_WITHOUT_TIME_MAX {
            return unknown(
                "the cluster reports no time of an offset commit".into(),
                "repeat with a running consumer on Kafka 3.0 or later",
            );
        }
        if let Some((since_ms, before)) = previous.replace((asked_ms, newest.clone()))
            && let Some((_, stamp_ms)) =
                newest.iter().find(|(id, stamp_ms)| before.get(*id).is_some_and(|old| old < *stamp_ms))
        {
            return clock::compare(subject, "a group coordinator", *stamp_ms, since_ms..=env.now_ms());
        }
        env.sleep(POLL).await;
    }
    unknown(
        format!("no group committed offsets within {} s", COMMIT_WITHIN.as_secs()),
        "repeat while a consumer is running",
    )
}
