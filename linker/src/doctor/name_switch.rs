//! Whether the name in a source's `client_bootstrap` can be switched to the target.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use futures::future::join_all;
use towpath_api::doctor::Check;
use towpath_env::Env;
use towpath_linker_base::cluster::addresses::{Destination, locate};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::text::named;
use towpath_linker_groups::members::is_kafka_go;
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_plans::Plan;
use towpath_plans::model::format_count;
use towpath_plans::topics::is_per_cluster;
use towpath_wire::client::admin::{describe_groups, describe_producers};
use towpath_wire::client::{ClientConfig, TopicPartition, cluster_id_at, split_address};

use super::Subject;
use super::link::open_service;
use crate::family::name_switch::{KEEPS_POSITION, describe, groups_outside, is_covered, linked_plans};
use crate::service::Service;

/// The default client IDs of franz-go and kafka-python begin with these. Neither library follows a switch
/// while it runs.
const NEEDS_RESTART: [&str; 2] = ["kgo", "kafka-python-"];

/// Checks each cluster that has a `client_bootstrap`. The other arguments are those of
/// [`super::rehearse_links`].
pub async fn examine_name_switches(
    path: &Path,
    plans: &[Plan],
    earlier: &[Check],
    scratch: &Path,
    env: &Env,
) -> Vec<Check> {
    let Ok(config) = ServiceConfig::read(path) else { return Vec::new() };
    let mut sources = config.clusters.clone();
    sources.retain(|_, cluster| cluster.client_bootstrap.is_some());
    if sources.is_empty() {
        return Vec::new();
    }
    let service = match open_service(config, earlier, scratch, env).await {
        Ok(service) => service,
        Err(error) => return vec![Subject("store".into()).failed("journal", &error)],
    };
    let mut checks = Vec::new();
    for (name, cluster) in &sources {
        let subject = Subject(format!("name of {name}"));
        match Box::pin(check(&subject, &service, name, &cluster.client_addresses(), plans)).await {
            Ok(found) => checks.extend(found),
            Err(error) => checks.push(subject.failed("clusters", &error)),
        }
    }
    checks
}

async fn check(
    subject: &Subject,
    service: &Service,
    source: &str,
    addresses: &[String],
    given: &[Plan],
) -> Result<Vec<Check>, LinkerError> {
    let source = Cluster::connect(service.config(), source, Side::Source, service.env()).await?;
    let linked = service.journal().with(|recorded| linked_plans(recorded, &source.id));
    let mut plans = linked.clone();
    plans.extend(given.iter().filter(|plan| plan.source == source.name).cloned());
    let targets: BTreeSet<&str> = plans.iter().map(|plan| plan.target.as_str()).collect();
    let target = match Vec::from_iter(targets).as_slice() {
        [target] => Cluster::connect(service.config(), target, Side::Target, service.env()).await?,
        [] => {
            let message = format!("no plan has the source {}", source.name);
            return Ok(vec![subject.unknown("target", message, "pass the plan files as arguments")]);
        }
        several => {
            let message =
                format!("a name leads to one cluster, but the plans have the targets {}", named(several));
            return Ok(vec![subject.fail(
                "target",
                message,
                "remove `client_bootstrap`, and redeploy the applications",
            )]);
        }
    };
    let features = TargetFeatures::of(&target.client).await?;
    let switch = Switch { subject, source, target, plans };
    let mut checks = Vec::new();
    let mut is_switched = false;
    for address in addresses {
        let destination = locate(address, &switch.source, &switch.target, Side::Source).await;
        is_switched |= destination == Destination::Linked(Side::Target);
        checks.push(switch.check_address(address, destination));
        checks.extend(switch.check_port(address));
        checks.push(switch.check_certificate(address).await);
    }
    checks.extend(switch.check_linked(&linked).await?);
    checks.extend(switch.check_groups(&features));
    checks.extend(switch.check_libraries().await?);
    // After the switch, a producer that has followed has written under its own ID on both clusters.
    if !features.forwards_producers && !is_switched {
        checks.push(switch.check_producer_ids().await?);
    }
    Ok(checks)
}

struct Switch<'a> {
    subject: &'a Subject,
    source: Cluster,
    target: Cluster,
    /// The source's linked plans, and those that were passed to `doctor`.
    plans: Vec<Plan>,
}

impl Switch<'_> {
    fn check_address(&self, address: &str, destination: Destination) -> Check {
        const CHECK: &str = "address";
        let (subject, source) = (self.subject, &self.source.name);
        if self.source.client.brokers().iter().any(|broker| is_same_name(&broker.address, address)) {
            let message = format!(
                "a broker of {source} advertises the name of {address}, so a switch would cut Towpath off from it"
            );
            return subject.fail(
                CHECK,
                message,
                "let the service use a listener that advertises other names",
            );
        }
        if self.source.config.bootstrap.iter().any(|own| is_same_name(own, address)) {
            let fix = format!(
                "set `clusters.{source}.bootstrap`, and the broker's `sources:`, to addresses that stay with {source}"
            );
            return subject.fail(CHECK, format!("the service itself uses the name of {address}"), fix);
        }
        match destination {
            Destination::Linked(Side::Source) => subject.pass(CHECK, format!("{address} leads to {source}")),
            Destination::Linked(Side::Target) => {
                subject.pass(CHECK, format!("{address} leads to {}", self.target.name))
            }
            Destination::Other(id) => subject.fail(
                CHECK,
                format!("{address} leads to another cluster ({id})"),
                "correct `client_bootstrap`",
            ),
            Destination::Unknown(reason) => subject.fail(
                CHECK,
                format!("the service could not notice a switch: {reason}"),
                format!("make {address} reachable from this machine, with the service's login"),
            ),
        }
    }

    fn target_addresses(&self) -> BTreeSet<String> {
        let brokers = self.target.client.brokers().into_iter().map(|broker| broker.address);
        brokers.chain(self.target.config.bootstrap.iter().cloned()).collect()
    }

    /// A change in DNS keeps the port and the protocol.
    fn check_port(&self, address: &str) -> Option<Check> {
        let port = |address: &str| split_address(address).ok().map(|(_, port)| port);
        let (protocol, target) = (self.source.config.security.protocol, &self.target.name);
        let has_port = self.target_addresses().iter().any(|own| port(own) == port(address));
        if has_port && protocol == self.target.config.security.protocol {
            return None;
        }
        Some(self.subject.unknown(
            "listener",
            format!("the service knows no {protocol} listener of {target} at the port of {address}"),
            format!("check that {target} accepts the applications at that port, and that its certificate there covers the name"),
        ))
    }

    /// Connects to the target as a client of the name would after the switch.
    async fn check_certificate(&self, address: &str) -> Check {
        const CHECK: &str = "certificate";
        let (subject, target) = (self.subject, &self.target.name);
        let host = split_address(address).map_or(address, |(host, _)| host);
        let mut config: ClientConfig = self.target.config.clone();
        if !config.security.protocol.is_tls() {
            let message = format!("the service connects to {target} without TLS, so it sees no certificate");
            return subject.unknown(
                CHECK,
                message,
                format!("if the applications use TLS, check that the certificates cover {host}"),
            );
        }
        let tls = config.security.tls.get_or_insert_default();
        tls.server_name = Some(host.to_owned());
        tls.skip_hostname_verification = false;
        let brokers = self.target_addresses();
        let attempts = brokers.iter().map(|broker| cluster_id_at(broker, &config, self.target.client.env()));
        match join_all(attempts).await.into_iter().find_map(Result::err) {
            None => subject.pass(CHECK, format!("the certificate of every broker of {target} covers {host}")),
            Some(error) => subject.fail(
                CHECK,
                format!("a client of {host} could not connect to {target}: {error}"),
                format!("add {host} to the subject alternative names of every broker of {target}"),
            ),
        }
    }

    async fn check_linked(&self, linked: &[Plan]) -> Result<Vec<Check>, LinkerError> {
        const CHECK: &str = "linked";
        let (subject, survey) = (self.subject, GroupSurvey::default());
        let listed = self.source.client.metadata_all().await;
        let listed = listed.map_err(LinkerError::cluster(Side::Source, "list topics"))?.topics;
        let mut topics: Vec<String> = listed.keys().cloned().collect();
        topics.retain(|topic| !is_per_cluster(topic, |name| listed.contains_key(name)));
        survey.refresh(&self.source, Denied::Retry).await;
        let outside = |plans: &[Plan]| {
            let topics = topics.iter().filter(|topic| !is_covered(topic, plans)).cloned();
            let groups = groups_outside(&survey, plans).groups.into_iter().map(|it| it.group);
            describe(&Vec::from_iter(topics), &Vec::from_iter(groups))
        };
        let gaps = groups_outside(&survey, linked).incomplete.into_iter();
        let mut checks: Vec<Check> = gaps.map(|gap| subject.unknown(CHECK, gap.cause, gap.fix)).collect();
        if let Some(unplanned) = outside(&self.plans) {
            checks.push(subject.fail(
                CHECK,
                format!("the switch moves every client, but no plan has {unplanned}"),
                "add them to plans; or list unused topics under `ignored_topics`, and delete unused groups",
            ));
        } else if let Some(unlinked) = outside(linked) {
            let message = format!("no linked plan has {unlinked} yet");
            checks.push(subject.warn(CHECK, message, "link the plans before you switch the name"));
        } else if checks.is_empty() {
            let topics = format_count(topics.len(), "topic");
            checks.push(subject.pass(
                CHECK,
                format!("linked plans cover every group, and the {topics} that the service may describe"),
            ));
        }
        Ok(checks)
    }

    fn check_groups(&self, features: &TargetFeatures) -> Vec<Check> {
        let (subject, target) = (self.subject, &self.target.name);
        let (mut translated, mut held) = (BTreeSet::new(), BTreeSet::new());
        for plan in &self.plans {
            if !features.keeps_offsets && plan.translates_offsets() {
                translated.insert(plan.family.as_str());
            }
            held.extend(plan.groups.iter().filter(|it| !it.is_rolling()).map(|it| it.name.as_str()));
        }
        let mut checks = Vec::new();
        if !translated.is_empty() {
            checks.push(subject.fail(
                "offsets",
                format!("{} would have other offsets on {target}, and {KEEPS_POSITION}", named(&Vec::from_iter(translated))),
                "set `offsets: identical` for all topics before the first link; or remove `client_bootstrap`, and redeploy the applications",
            ));
        }
        if !held.is_empty() {
            checks.push(subject.warn(
                "groups",
                format!(
                    "members that follow the name wait for the cutover of their group: {}",
                    named(&Vec::from_iter(held))
                ),
                "start `towpath migrate` before you switch the name",
            ));
        }
        checks
    }

    /// Kafka does not report a member's library, so finding none of these clients is no pass.
    async fn check_libraries(&self) -> Result<Vec<Check>, LinkerError> {
        let planned = self.plans.iter().flat_map(|plan| &plan.groups);
        let groups: Vec<&str> = planned.map(|group| group.name.as_str()).collect();
        let described = describe_groups(&self.source.client, &groups).await;
        let (mut need_restart, mut with_kafka_go) = (Vec::new(), Vec::new());
        for (name, group) in described.map_err(LinkerError::cluster(Side::Source, "describe groups"))? {
            let members = group.map(|group| group.members).unwrap_or_default();
            if members.iter().any(|it| NEEDS_RESTART.iter().any(|prefix| it.client_id.starts_with(prefix))) {
                need_restart.push(name.clone());
            }
            if members.iter().any(is_kafka_go) {
                with_kafka_go.push(name);
            }
        }
        let restarts = describe(&[], &need_restart).map(|groups| {
            let message = format!("franz-go and kafka-python stop at a switch, and seem to run in {groups}");
            self.subject.warn("restarts", message, "restart these applications right after the switch")
        });
        // `ReadMessage` discards its record if the commit's response is lost, although the offset is stored.
        let commits = describe(&[], &with_kafka_go).map(|groups| {
            self.subject.warn(
                "commits",
                format!("kafka-go runs in {groups}, and its `ReadMessage` can lose a record when you block a cluster"),
                "check that these applications call `FetchMessage`, and `CommitMessages` after processing",
            )
        });
        Ok(restarts.into_iter().chain(commits).collect())
    }

    /// Each Kafka cluster allocates producer IDs from 0, and a running producer takes its ID along. The
    /// target, and the link, would confuse it with the producer that has this ID there.
    async fn check_producer_ids(&self) -> Result<Check, LinkerError> {
        const CHECK: &str = "producer IDs";
        let (subject, target) = (self.subject, &self.target.name);
        let listed = self.target.client.metadata_all().await;
        let mut partitions = Vec::new();
        for (name, topic) in listed.map_err(LinkerError::cluster(Side::Target, "list topics"))?.topics {
            if self.plans.iter().any(|plan| plan.mirrors(&name)) {
                partitions
                    .extend(topic.partitions.iter().map(|it| TopicPartition::new(name.as_str(), it.index)));
            }
        }
        if partitions.is_empty() {
            return Ok(subject.unknown(
                CHECK,
                format!("{target} has no mirror topic yet"),
                "repeat this after `link`",
            ));
        }
        let mut ids: [BTreeSet<(String, i64)>; 2] = Default::default();
        for (cluster, ids) in [&self.source, &self.target].into_iter().zip(&mut ids) {
            let described = describe_producers(&cluster.client, &partitions).await.and_then(|described| {
                for (partition, producers) in described {
                    ids.extend(producers?.iter().map(|it| (partition.topic.clone(), it.producer_id)));
                }
                Ok(())
            });
            if let Err(error) = described {
                let message = format!("cannot list the producers of {}: {error}", cluster.name);
                return Ok(subject.unknown(CHECK, message, "restart the producers at the switch"));
            }
        }
        let shared: Vec<String> =
            ids[0].intersection(&ids[1]).map(|(topic, id)| format!("{id} in {topic}")).collect();
        if shared.is_empty() {
            return Ok(subject.pass(CHECK, "no topic has the same producer ID on both clusters"));
        }
        Ok(subject.fail(
            CHECK,
            format!(
                "both clusters have the producer IDs {}, so records of a running producer that follows the name may be lost",
                named(&Vec::from_iter(shared.iter().map(String::as_str)))
            ),
            "restart the idempotent producers of these topics before the switch; the source lists an old ID until it expires",
        ))
    }
}

/// A change in DNS switches every port of a host name. A load balancer switches one port of an IP address.
fn is_same_name(left: &str, right: &str) -> bool {
    match (split_address(left), split_address(right)) {
        (Ok((left, _)), Ok((right, _))) if left.parse::<IpAddr>().is_err() => {
            left.eq_ignore_ascii_case(right)
        }
        _ => left == right,
    }
}
