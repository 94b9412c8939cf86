//! Compares the quotas that apply to Towpath's own clients with the observed write rates.
//!
//! A quota applies to each broker separately. All families use the same user and client IDs, so the rates of
//! all families count.

use std::collections::{BTreeMap, BTreeSet};

use super::family::{FamilyFinding, FindingKind, FindingSeverity, ProposedFamily};
use super::inventory::{GroupForwarding, Inventory, QuotaFacts, TargetFacts, TopicFacts, TowpathIdentity};
use super::naming::format_size;
use crate::model::format_rounded;

const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";
const DEFAULT: &str = "<default>";
/// The bundled broker's client ID for the metadata and the transactions of forwarded producers.
const FORWARDING_CLIENT_ID: &str = "towpath-forwarding";
/// A scan measures for seconds, so a rate above this share of a quota leaves no room for a peak or for
/// catching up.
const USED_MAX: f64 = 0.8;
/// A quota that makes the initial copy take longer is worth a warning.
const INITIAL_COPY_MS_MAX: u64 = 3_600_000;
/// A scan cannot measure request time. A request quota of less than one thread is worth a warning.
const ONE_THREAD_PERCENT: f64 = 100.0;

/// The quota that applies to a client.
#[derive(Clone, Copy, PartialEq)]
struct Applied<'a> {
    key: &'static str,
    entity: &'a str,
    limit: f64,
    /// All client IDs of the user count together.
    is_shared: bool,
}

/// Follows the precedence of Kafka's `ClientQuotaManager`. `client_id` is `None` for an ID that has no quota
/// of its own.
fn applied<'a>(
    quotas: &'a [QuotaFacts],
    key: &'static str,
    user: &str,
    client_id: Option<&str>,
) -> Option<Applied<'a>> {
    let client_ids = || client_id.into_iter().chain([DEFAULT]);
    let mut candidates = Vec::new();
    for user in [user, DEFAULT] {
        candidates.extend(client_ids().map(|id| (format!("user={user}, client-id={id}"), false)));
        candidates.push((format!("user={user}"), true));
    }
    candidates.extend(client_ids().map(|id| (format!("client-id={id}"), false)));
    candidates.into_iter().find_map(|(entity, is_shared)| {
        let quota = quotas.iter().find(|quota| quota.entity == entity)?;
        Some(Applied { key, entity: &quota.entity, limit: *quota.limits.get(key)?, is_shared })
    })
}

/// What all families have on one broker.
#[derive(Clone, Copy, Default)]
struct Load {
    bytes: u64,
    bytes_per_s: u64,
}

/// One of Towpath's activities under one quota.
struct Demand<'a> {
    /// For example `the mirror`.
    activity: &'static str,
    quota: Applied<'a>,
    /// How often each written byte counts against the quota.
    times: u64,
    /// Whether it also handles the records that the topics have already.
    has_backlog: bool,
}

/// Towpath's clients on one cluster.
struct Clients<'a> {
    cluster: &'a str,
    quotas: &'a [QuotaFacts],
    identity: &'a TowpathIdentity,
}

impl<'a> Clients<'a> {
    fn user(&self) -> &str {
        self.identity.principal.strip_prefix("User:").unwrap_or(&self.identity.principal)
    }

    fn of_link(&self, key: &'static str) -> Option<Applied<'a>> {
        applied(self.quotas, key, self.user(), Some(&format!("{}-link", self.identity.service)))
    }

    fn of_diff(&self, key: &'static str) -> Option<Applied<'a>> {
        applied(self.quotas, key, self.user(), Some(&format!("{}-link-diff", self.identity.service)))
    }

    fn on_source(&self, may_forward: bool) -> Vec<Demand<'a>> {
        let mut demands = self.fetches("the mirror", "the mirror and the diff", true);
        let writing = |activity, quota| Demand { activity, quota, times: 1, has_backlog: false };
        demands.extend(self.of_link(PRODUCE).map(|quota| writing("the write-back", quota)));
        if may_forward && let Some(quota) = applied(self.quotas, PRODUCE, self.user(), None) {
            // A forwarded producer keeps its client ID, but not its user.
            let depends_on_user =
                self.quotas.iter().any(|quota| quota.user.is_some() && quota.limits.contains_key(PRODUCE));
            if quota.is_shared {
                demands.push(writing("all forwarded producers together", quota));
            } else if depends_on_user {
                demands.push(writing("each forwarded producer instead of its user's quota", quota));
            }
        }
        demands
    }

    /// The bundled broker exempts mirrored records from its quotas.
    fn on_target(&self, is_kafka: bool) -> Vec<Demand<'a>> {
        let mut demands = self.fetches("the write-back", "the write-back and the diff", false);
        if is_kafka && let Some(quota) = self.of_link(PRODUCE) {
            demands.push(Demand { activity: "the mirror", quota, times: 1, has_backlog: true });
        }
        demands
    }

    /// The link and the diff each fetch every record.
    fn fetches(&self, link: &'static str, both: &'static str, link_has_backlog: bool) -> Vec<Demand<'a>> {
        let (of_link, of_diff) = (self.of_link(FETCH), self.of_diff(FETCH));
        if let Some(quota) = of_link.filter(|quota| quota.is_shared && of_link == of_diff) {
            return vec![Demand { activity: both, quota, times: 2, has_backlog: true }];
        }
        let link =
            of_link.map(|quota| Demand { activity: link, quota, times: 1, has_backlog: link_has_backlog });
        let diff = of_diff.map(|quota| Demand { activity: "the diff", quota, times: 1, has_backlog: true });
        link.into_iter().chain(diff).collect()
    }

    /// `load` is that of the busiest broker; `None` if the scan could not measure it.
    fn byte_rate_finding(&self, demand: &Demand<'_>, load: Option<Load>) -> FamilyFinding {
        let Demand { activity, quota, times, has_backlog } = *demand;
        let limit = format!("{}/s per broker", format_size(quota.limit as u64));
        let Some(load) = load else {
            let comparison = "the write rates are not visible";
            return self.finding(FindingSeverity::Warning, activity, quota, &limit, comparison);
        };
        let needed = load.bytes_per_s * times;
        let mut comparison = format!("all families need {}/s", format_size(needed));
        let mut is_tight = needed as f64 > quota.limit * USED_MAX;
        if has_backlog && !is_tight {
            let copy_ms = ((load.bytes * times) as f64 * 1_000.0 / (quota.limit - needed as f64)) as u64;
            if copy_ms > INITIAL_COPY_MS_MAX {
                is_tight = true;
                comparison +=
                    &format!(", and at least {} for their existing records", format_rounded(copy_ms));
            }
        }
        let severity = if is_tight { FindingSeverity::Warning } else { FindingSeverity::Note };
        self.finding(severity, activity, quota, &limit, &comparison)
    }

    fn request_findings(&self, may_forward: bool) -> Vec<FamilyFinding> {
        let mut quotas = vec![self.of_link(REQUEST), self.of_diff(REQUEST)];
        if may_forward {
            quotas.push(applied(self.quotas, REQUEST, self.user(), Some(FORWARDING_CLIENT_ID)));
            quotas.push(applied(self.quotas, REQUEST, self.user(), None).filter(|quota| quota.is_shared));
        }
        let by_entity: BTreeMap<&str, Applied<'_>> =
            quotas.into_iter().flatten().map(|quota| (quota.entity, quota)).collect();
        let finding = |quota: Applied<'_>| {
            let is_low = quota.limit < ONE_THREAD_PERCENT;
            let severity = if is_low { FindingSeverity::Warning } else { FindingSeverity::Note };
            let limit = format!("{}% of a thread", quota.limit);
            self.finding(severity, "Towpath's requests", quota, &limit, "a scan cannot measure their time")
        };
        by_entity.into_values().map(finding).collect()
    }

    fn finding(
        &self,
        severity: FindingSeverity,
        activity: &str,
        quota: Applied<'_>,
        limit: &str,
        comparison: &str,
    ) -> FamilyFinding {
        let Applied { key, entity, .. } = quota;
        FamilyFinding {
            kind: FindingKind::Quotas,
            severity,
            subjects: vec![entity.to_owned()],
            message: format!(
                "on {}, {key} of {entity} limits {activity} to {limit}; {comparison}",
                self.cluster
            ),
            remedy: format!(
                "if `towpath status` shows throttling or the rate needs it, raise {key} for the user {} with kafka-configs.sh \
                 (docs/guides/deploying.md#quotas)",
                self.user()
            ),
        }
    }
}

/// The load that all proposed families put on the source's brokers.
pub(super) struct EstateLoad {
    by_broker: BTreeMap<i32, Load>,
    is_measured: bool,
}

fn topics_of<'a>(
    inventory: &'a Inventory,
    family: &'a ProposedFamily,
) -> impl Iterator<Item = &'a TopicFacts> {
    family.topics.iter().filter_map(|name| inventory.topic(name))
}

impl EstateLoad {
    pub(super) fn of(inventory: &Inventory, families: &[ProposedFamily]) -> EstateLoad {
        let mut estate = EstateLoad { by_broker: BTreeMap::new(), is_measured: true };
        for topic in families.iter().flat_map(|family| topics_of(inventory, family)) {
            estate.is_measured &= topic.bytes_per_s.is_some();
            for share in &topic.leaders {
                let load = estate.by_broker.entry(share.broker_id).or_default();
                load.bytes += share.bytes;
                load.bytes_per_s += share.bytes_per_s;
            }
        }
        estate
    }

    /// The highest size and rate among the brokers that lead the family's partitions.
    fn on_source(&self, inventory: &Inventory, family: &ProposedFamily) -> Option<Load> {
        let leaders = topics_of(inventory, family).flat_map(|topic| &topic.leaders);
        let brokers: BTreeSet<i32> = leaders.map(|share| share.broker_id).collect();
        let loads = || brokers.iter().filter_map(|broker| self.by_broker.get(broker));
        self.is_measured.then(|| Load {
            bytes: loads().map(|load| load.bytes).max().unwrap_or(0),
            bytes_per_s: loads().map(|load| load.bytes_per_s).max().unwrap_or(0),
        })
    }

    /// Assumes that the target spreads the partitions evenly.
    fn on_target(&self, brokers: u64) -> Option<Load> {
        let loads = || self.by_broker.values();
        self.is_measured.then(|| Load {
            bytes: loads().map(|load| load.bytes).sum::<u64>() / brokers.max(1),
            bytes_per_s: loads().map(|load| load.bytes_per_s).sum::<u64>() / brokers.max(1),
        })
    }

    pub(super) fn findings(
        &self,
        inventory: &Inventory,
        target: &TargetFacts,
        family: &ProposedFamily,
    ) -> Vec<FamilyFinding> {
        let mut findings = Vec::new();
        if family.topics.is_empty() {
            return findings;
        }
        let is_kafka = target.group_forwarding == Some(GroupForwarding::KafkaTarget);
        // If the source's quotas are not visible, the inventory has a gap.
        if let (Some(quotas), Some(identity)) = (&inventory.quotas, &inventory.towpath) {
            let clients = Clients { cluster: &inventory.cluster, quotas, identity };
            let load = self.on_source(inventory, family);
            let demands = clients.on_source(!is_kafka);
            findings.extend(demands.iter().map(|demand| clients.byte_rate_finding(demand, load)));
            findings.extend(clients.request_findings(!is_kafka));
        }
        let Some(on_target) = &target.quotas else { return findings };
        if let Some(quotas) = &on_target.entities {
            let clients = Clients { cluster: &target.name, quotas, identity: &on_target.towpath };
            let load = self.on_target(on_target.brokers);
            let demands = clients.on_target(is_kafka);
            findings.extend(demands.iter().map(|demand| clients.byte_rate_finding(demand, load)));
            findings.extend(clients.request_findings(false));
        } else {
            findings.push(FamilyFinding {
                kind: FindingKind::Quotas,
                severity: FindingSeverity::Note,
                subjects: vec![target.name.clone()],
                message: format!("the quotas of {} are not visible, and may throttle the link", target.name),
                remedy: "grant DescribeConfigs on that cluster and scan again, or watch `towpath status`"
                    .into(),
            });
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::tests::{estate, target};
    use crate::discovery::{GroupingOptions, TargetQuotas, propose};

    fn quota(entity: &str, key: &str, limit: f64) -> QuotaFacts {
        let user = entity.split(", ").find_map(|part| part.strip_prefix("user="));
        QuotaFacts {
            entity: entity.to_owned(),
            user: user.filter(|user| *user != DEFAULT).map(str::to_owned),
            limits: [(key.to_owned(), limit)].into(),
        }
    }

    fn identity() -> TowpathIdentity {
        TowpathIdentity { principal: "User:mover".into(), service: "east".into() }
    }

    /// Two families, each of which receives 1 MB/s on the same broker.
    fn busy_estate(quotas: &[QuotaFacts]) -> Inventory {
        let mut inventory = estate("carts views", &[("billing", "carts"), ("ranker", "views")]);
        for topic in &mut inventory.topics {
            topic.bytes_per_s = Some(1_000_000);
            topic.leaders[0].bytes_per_s = 1_000_000;
        }
        Inventory { quotas: Some(quotas.to_vec()), towpath: Some(identity()), ..inventory }
    }

    fn warnings_with(inventory: &Inventory, target: &TargetFacts) -> Vec<String> {
        let family = propose(inventory, target, &GroupingOptions::default()).families.remove(0);
        let is_warning = |finding: &FamilyFinding| {
            finding.kind == FindingKind::Quotas && finding.severity == FindingSeverity::Warning
        };
        family.findings.into_iter().filter(is_warning).map(|finding| finding.message).collect()
    }

    #[track_caller]
    fn assert_warnings(warnings: &[String], expected: &[&str]) {
        assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
        for (warning, part) in warnings.iter().zip(expected) {
            assert!(warning.contains(part), "{warning}");
        }
    }

    fn warnings(quotas: &[QuotaFacts]) -> Vec<String> {
        warnings_with(&busy_estate(quotas), &target())
    }

    #[test]
    fn the_most_specific_quota_with_the_key_applies() {
        let order = [
            "user=mover, client-id=web",
            "user=mover, client-id=<default>",
            "user=mover",
            "user=<default>, client-id=web",
            "user=<default>, client-id=<default>",
            "user=<default>",
            "client-id=web",
            "client-id=<default>",
        ];
        for first in 0..order.len() {
            let key = |index| if index < first { PRODUCE } else { FETCH };
            let quotas: Vec<_> = order
                .iter()
                .enumerate()
                .rev()
                .map(|(index, entity)| quota(entity, key(index), 1.0))
                .collect();
            let found = applied(&quotas, FETCH, "mover", Some("web")).unwrap();
            assert_eq!((found.entity, found.is_shared), (order[first], !order[first].contains("client-id")));
        }
    }

    #[test]
    fn a_produce_quota_is_compared_with_the_rate_of_all_families() {
        let for_each_id = quota("client-id=<default>", PRODUCE, 1_500_000.0);
        assert_eq!(
            warnings(std::slice::from_ref(&for_each_id)),
            [
                "on legacy, producer_byte_rate of client-id=<default> limits the write-back to 1.5 MB/s per broker; all families need 2.0 MB/s"
            ]
        );
        let raised = quota("client-id=east-link", PRODUCE, 9e6);
        assert_warnings(&warnings(&[for_each_id.clone(), raised.clone()]), &[]);
        let of_application = quota("user=shop", PRODUCE, 9e6);
        assert_warnings(
            &warnings(&[for_each_id, raised.clone(), of_application]),
            &["each forwarded producer"],
        );
        let for_each_user = quota("user=<default>", PRODUCE, 1_500_000.0);
        assert_warnings(&warnings(&[for_each_user, raised]), &["the write-back", "all forwarded producers"]);
    }

    #[test]
    fn the_mirror_and_the_diff_share_only_the_fetch_quota_of_their_user() {
        assert_warnings(&warnings(&[quota("client-id=<default>", FETCH, 3e6)]), &[]);
        assert_warnings(&warnings(&[quota("client-id=east-link-diff", FETCH, 2e6)]), &["limits the diff"]);
        assert_warnings(&warnings(&[quota("user=mover", FETCH, 3e6)]), &["all families need 4.0 MB/s"]);
    }

    #[test]
    fn a_long_initial_copy_and_what_was_not_measured_are_warnings() {
        let mut inventory = busy_estate(&[quota("client-id=east-link", FETCH, 3e6)]);
        inventory.topics[0].leaders[0].bytes = 36_000_000_000;
        assert_warnings(&warnings_with(&inventory, &target()), &["for their existing records"]);
        inventory.topics[0].bytes_per_s = None;
        assert_warnings(&warnings_with(&inventory, &target()), &["the write rates are not visible"]);
        assert_warnings(&warnings(&[quota("user=<default>", REQUEST, 5.0)]), &["5% of a thread"]);
    }

    #[test]
    fn only_a_kafka_target_applies_its_produce_quota_to_the_mirror() {
        let with = |brokers, forwarding| {
            let entities = Some(vec![quota("user=mover", PRODUCE, 1e6)]);
            let quotas = Some(TargetQuotas { brokers, towpath: identity(), entities });
            warnings_with(
                &busy_estate(&[]),
                &TargetFacts { quotas, group_forwarding: Some(forwarding), ..target() },
            )
        };
        assert_warnings(
            &with(1, GroupForwarding::KafkaTarget),
            &["on modern, producer_byte_rate of user=mover"],
        );
        assert_warnings(&with(3, GroupForwarding::KafkaTarget), &[]);
        assert_warnings(&with(1, GroupForwarding::Available), &[]);
    }
}
