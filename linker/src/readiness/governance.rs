//! Governance: where a family's records are, who can access them, and for how long they are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::list_acls;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::outage::named;
use towpath_linker_base::state::tables::TableActivity;
use towpath_plans::acls::{ANONYMOUS, EVERYBODY, has_acl, readers, writers};
use towpath_plans::gates::SCRATCH_PREFIX;
use towpath_plans::model::{RecordContents, format_count, format_rounded, format_size};
use towpath_plans::readiness::{Check, Measurement, Place, RETENTION_FIGURES, Shortfall, region_shortfall};
use towpath_plans::{Plan, Side};
use towpath_shared_log::locate_store;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{describe_topic_configs, list_groups, offset_fetch_groups};
use towpath_wire::private::InspectStoreRequest;

use super::MeasuredFamily;
use super::store::{inspect, is_bundled};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Location, access and retention on one side. What cannot be observed becomes a measurement that says why.
pub(crate) async fn measure(family: &MeasuredFamily, side: Side) -> Vec<Measurement> {
    let unobserved =
        |check, error: &LinkerError| Measurement::unobserved(check, Some(side), error.message_and_fix());
    let connected = async {
        let cluster = family.connect(side, "scorecard", REQUEST_TIMEOUT).await?;
        let topics = family.topics(&cluster.client, side).await?.topics.into_keys().collect::<Vec<_>>();
        Ok::<_, LinkerError>((cluster, topics))
    };
    let checks = [Check::Location, Check::Access, Check::Retention];
    let (cluster, topics) = match connected.await {
        Ok(connected) => connected,
        Err(error) => return checks.map(|check| unobserved(check, &error)).into(),
    };
    let results = tokio::join!(
        Box::pin(location(family, &cluster, side)),
        Box::pin(access(family, &cluster, side, &topics)),
        Box::pin(retention(&cluster.client, side, &topics)),
    );
    let each = checks.into_iter().zip(<[_; 3]>::from(results));
    each.map(|(check, result)| result.unwrap_or_else(|error| unobserved(check, &error))).collect()
}

/// The places that hold or process records on one side. The linking service and its store count for the
/// target.
#[derive(Default)]
pub(crate) struct Places {
    pub places: Vec<Place>,
    /// Encryption, and what else is known about the places.
    notes: Vec<String>,
}

impl Places {
    pub async fn of(config: &ServiceConfig, cluster: &Cluster, side: Side) -> Result<Places, LinkerError> {
        let declared = |name: String, region: &Option<String>, key: String| Place {
            name,
            region: region.clone(),
            is_reported: false,
            key,
        };
        let region = config.clusters.get(&cluster.name).and_then(|cluster| cluster.region.clone());
        let host = declared(
            format!("cluster {}", cluster.name),
            &region,
            format!("clusters.{}.region", cluster.name),
        );
        let mut found = Places { places: vec![host.clone()], notes: Vec::new() };
        let transport = if cluster.config.security.protocol.is_tls() { "with" } else { "without" };
        found.notes.push(format!("the service connects to {} {transport} TLS", cluster.name));
        let mut broker_store = None;
        if side == Side::Target && is_bundled(&cluster.client) {
            broker_store = inspect(&cluster.client, side, &InspectStoreRequest::Locate).await?.location;
        }
        match &broker_store {
            Some(store) => {
                for store in std::iter::once(store).chain(&store.wal_stores) {
                    found.add_store(
                        config,
                        &store.url,
                        &host,
                        (store.region.clone(), store.encryption.clone()),
                    );
                }
                let wal = store.wal_directory.iter();
                found.notes.extend(
                    wal.map(|directory| {
                        format!("the broker's write-ahead log is on its disk, in {directory}")
                    }),
                );
            }
            None => {
                found.notes.push(format!("{} does not report whether its storage is encrypted", cluster.name))
            }
        }
        if side == Side::Target {
            let service = declared("the linking service".into(), &config.region, "region".into());
            found.places.push(service.clone());
            if broker_store
                .is_none_or(|store| store.url.trim_end_matches('/') != config.store.trim_end_matches('/'))
            {
                let own = locate_store(&config.store).await?;
                found.add_store(config, &config.store, &service, (own.region, own.encryption));
            }
        }
        Ok(found)
    }

    async fn add_tables(&mut self, family: &MeasuredFamily) {
        let service = Place {
            name: String::new(),
            region: family.config.region.clone(),
            is_reported: false,
            key: "region".into(),
        };
        let mut buckets = BTreeSet::new();
        for (table, record) in super::tables::of(family) {
            let Some(url) = record.location.filter(|_| record.activity != TableActivity::Removed) else {
                continue;
            };
            self.notes.push(format!(
                "path: table {} keeps the records of {} in {url}",
                table.name, record.file.topic
            ));
            if buckets.insert(Vec::from_iter(url.split('/').take(3)).join("/")) {
                // With vended credentials, the service may have no access of its own.
                let located = locate_store(&url).await.unwrap_or_default();
                self.add_store(&family.config, &url, &service, (located.region, located.encryption));
            }
        }
    }

    /// A folder is where its `host` is.
    fn add_store(
        &mut self,
        config: &ServiceConfig,
        url: &str,
        host: &Place,
        (region, encryption): (Option<String>, Option<String>),
    ) {
        let name = format!("store {url}");
        self.notes.push(format!("{name}: encryption {}", encryption.as_deref().unwrap_or("not reported")));
        if url.starts_with("file:") || url.starts_with("memory:") {
            return self.places.push(Place { name, ..host.clone() });
        }
        let bucket = url.split('/').take(3).collect::<Vec<_>>().join("/");
        let is_reported = region.is_some();
        let region = region.or_else(|| config.store_regions.get(&bucket).cloned());
        self.places.push(Place {
            name,
            region,
            is_reported,
            key: format!("store_regions: {{ \"{bucket}\": REGION }}"),
        });
    }
}

async fn location(
    family: &MeasuredFamily,
    cluster: &Cluster,
    side: Side,
) -> Result<Measurement, LinkerError> {
    let mut found = Places::of(&family.config, cluster, side).await?;
    if side == Side::Target {
        found.add_tables(family).await;
    }
    let Places { places, notes } = found;
    let regions: BTreeSet<&str> =
        places.iter().map(|place| place.region.as_deref().unwrap_or("unknown region")).collect();
    let mut observed = Vec::from_iter(regions).join(", ");
    if places.iter().any(|place| place.region.is_some() && !place.is_reported) {
        observed += " (declared)";
    }
    let paths = (side == Side::Target).then(|| data_paths(family, is_bundled(&cluster.client)));
    Ok(Measurement::new(Check::Location, Some(side), observed)
        .with_details(places.iter().map(ToString::to_string).chain(notes).chain(paths.into_iter().flatten()))
        .lacking(region_shortfall(&family.plan.regions, &places)))
}

/// Every path on which Towpath sends or keeps the family's records, or parts of them.
fn data_paths(family: &MeasuredFamily, is_bundled: bool) -> Vec<String> {
    let (plan @ Plan { source, target, .. }, config) = (&*family.plan, &family.config);
    let mut paths = Vec::new();
    if family.running().is_some() {
        paths.push(match family.origin() {
            Side::Source => format!("mirror: {source} to {target}, through the service's memory; after the producer cutover, the reverse"),
            Side::Target => format!("write-back: {target} to {source}, through the service's memory"),
        });
        if is_bundled && family.origin() == Side::Source {
            paths.push(format!("forwarding: {target} sends records that are produced there to {source}, if its configuration lists it"));
        }
        paths.push(format!(
            "diff: reads both clusters, and caches its progress and samples in {}",
            config.data.display()
        ));
    }
    paths.push(match plan.evidence.contents {
        RecordContents::Never => {
            format!("evidence in {}: offsets, digests and pseudonyms of keys, no contents", config.store)
        }
        RecordContents::Samples => {
            format!("evidence in {}: permanently keeps the contents of records that differ", config.store)
        }
    });
    let names: BTreeSet<&String> =
        plan.groups.iter().flat_map(|group| group.feature_store.iter().chain(&group.ranker)).collect();
    for (name, probe) in config.probes.iter().filter(|(name, _)| names.contains(name)) {
        let urls =
            probe.redis.iter().map(|redis| &redis.url).chain(probe.http.iter().map(|http| &http.server.url));
        paths.extend(urls.map(|url| format!("probe {name}: sends the entities of sampled records to {url}")));
    }
    paths.push("freshness, discovery, schema checks, replay drills and erasure checks: read records into memory, and keep none".into());
    paths.push(format!("burst drill: copies sampled records to a topic {SCRATCH_PREFIX}* on the same cluster, and deletes that topic"));
    paths.into_iter().map(|path| format!("path: {path}")).collect()
}

async fn access(
    family: &MeasuredFamily,
    cluster: &Cluster,
    side: Side,
    topics: &[String],
) -> Result<Measurement, LinkerError> {
    let name = &cluster.name;
    let acls = list_acls(cluster, side).await?;
    let (consumers, gap) = consumers(family, &cluster.client, side).await?;
    let Some(acls) = acls else {
        let open = Shortfall::fail(
            format!(
                "{name} has no authorizer, so every client that can connect can read and write the topics"
            ),
            format!("enable authentication and ACLs on {name}"),
        );
        return Ok(Measurement::new(Check::Access, Some(side), "open to everyone")
            .with_details(consumers)
            .lacking(open));
    };
    let mut allowed: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for topic in topics {
        for (operation, principals) in [("read", readers(&acls, topic)), ("write", writers(&acls, topic))] {
            principals
                .into_iter()
                .for_each(|principal| allowed.entry((operation, principal)).or_default().push(topic));
        }
    }
    let count = |operation: &str, noun| {
        format_count(allowed.keys().filter(|(known, _)| *known == operation).count(), noun)
    };
    let everyone = open_access(name, &principal(&cluster.config), &allowed);
    let without = topics.iter().find(|topic| !has_acl(&acls, topic)).map(|topic| {
        Shortfall::unknown(
            format!(
                "no ACL applies to {topic}, so every user has access if allow.everyone.if.no.acl.found is set"
            ),
            format!("add ACLs for {topic} on {name}"),
        )
    });
    let each = allowed
        .iter()
        .map(|((operation, principal), topics)| format!("{principal} may {operation} {}", named(topics)));
    let unlisted =
        "super users and the bundled broker's link_principals need no ACL, and are not listed".to_owned();
    Ok(Measurement::new(
        Check::Access,
        Some(side),
        format!("ACLs for {}, {}", count("read", "reader"), count("write", "writer")),
    )
    .with_details(each.chain([unlisted]).chain(consumers))
    .lacking(everyone)
    .lacking(without)
    .lacking(gap))
}

/// Why clients other than named users have access. `allowed` has the topics of each operation and principal.
fn open_access(
    cluster: &str,
    service: &str,
    allowed: &BTreeMap<(&str, String), Vec<&str>>,
) -> Option<Shortfall> {
    let by_acl = allowed.iter().find_map(|((operation, principal), topics)| {
        let who = match principal.as_str() {
            EVERYBODY => "every user",
            ANONYMOUS => "every client without a login",
            _ => return None,
        };
        Some(Shortfall::fail(
            format!("{who} may {operation} {}", named(topics)),
            format!(
                "give each client a login on {cluster}, and replace the ACL of {principal} with named users"
            ),
        ))
    });
    // No ACL shows that the anonymous principal is a super user.
    by_acl.or_else(|| {
        (service == ANONYMOUS).then(|| {
            Shortfall::fail(
                format!("the service uses {cluster} without a login, so every client that can connect has its access"),
                format!(
                    "set a login under clusters.{cluster}.security in the service configuration, and remove \
                     {ANONYMOUS} from the cluster's super users"
                ),
            )
        })
    })
}

/// A sentence for each group that has committed offsets for the family's topics.
async fn consumers(
    family: &MeasuredFamily,
    client: &Client,
    side: Side,
) -> Result<(Vec<String>, Option<Shortfall>), LinkerError> {
    let failed = || LinkerError::cluster(side, "list consumer groups");
    let mut listed = list_groups(client).await.map_err(failed())?;
    // The link copies a planned group's offsets to the side on which the group does not consume.
    listed.retain(|one| {
        matches!(one.protocol_type.as_str(), "" | "consumer" | "streams")
            && (family.plan.group(&one.group).is_none() || family.side_of(&one.group, 0) == side)
    });
    let states: BTreeMap<String, String> = listed.into_iter().map(|one| (one.group, one.state)).collect();
    let (mut sentences, mut gap) = (Vec::new(), None);
    for (group, committed) in
        offset_fetch_groups(client, &Vec::from_iter(states.keys())).await.map_err(failed())?
    {
        match committed {
            Ok(committed) => {
                let topics: BTreeSet<&str> = committed
                    .keys()
                    .map(|id| id.topic.as_str())
                    .filter(|topic| family.plan.mirrors(topic))
                    .collect();
                let verb = if states.get(&group).is_some_and(|state| state == "Empty") {
                    "has no members, and has consumed"
                } else {
                    "consumes"
                };
                sentences.extend(
                    (!topics.is_empty())
                        .then(|| format!("group {group} {verb} {}", named(&Vec::from_iter(topics)))),
                );
            }
            Err(error) => {
                let fix =
                    "grant the service Describe on all groups; `towpath plan permissions` prints the command";
                gap = Some(Shortfall::unknown(
                    format!("cannot tell what group {group} consumes: {error}"),
                    fix,
                ));
            }
        }
    }
    Ok((sentences, gap))
}

/// The configs that decide how long a topic keeps its records.
pub(super) struct TopicRetention {
    /// `None` without a limit, which includes topics that are only compacted.
    pub ms: Option<u64>,
    /// Per partition.
    pub bytes: Option<u64>,
    pub is_compacted: bool,
    /// Kafka deletes whole segments, so a record can outlive `ms` by `segment.ms`.
    segment_ms: u64,
}

pub(super) async fn retention_of(
    client: &Client,
    side: Side,
    topics: &[String],
) -> Result<BTreeMap<String, TopicRetention>, LinkerError> {
    let failed = || LinkerError::cluster(side, "describe topic configs");
    let each = describe_topic_configs(client, topics).await.map_err(failed())?.into_iter().map(
        |(topic, configs)| {
            let configs = configs.map_err(failed())?;
            let value = |name: &str| configs.get(name).and_then(|config| config.value.as_deref());
            let policy = value("cleanup.policy").unwrap_or("delete");
            let limit = |name: &str| value(name)?.parse().ok().filter(|_| policy.contains("delete"));
            Ok((
                topic,
                TopicRetention {
                    ms: limit("retention.ms"),
                    bytes: limit("retention.bytes"),
                    is_compacted: policy.contains("compact"),
                    segment_ms: limit("segment.ms").filter(|_| !is_bundled(client)).unwrap_or(0),
                },
            ))
        },
    );
    each.collect()
}

/// The figures by which a later check finds that the retention has grown.
pub(super) fn retention_figures(topics: &BTreeMap<String, TopicRetention>) -> [(&'static str, u64); 2] {
    /// Counts for a topic without a limit: 17 years, or 550 GB per partition.
    const UNLIMITED: u64 = 1 << 39;
    let sum = |limit: fn(&TopicRetention) -> Option<u64>| {
        topics.values().map(|topic| limit(topic).map_or(UNLIMITED, |limit| limit.min(UNLIMITED))).sum()
    };
    let [by_time, by_size] = RETENTION_FIGURES;
    [(by_time, sum(|topic| topic.ms)), (by_size, sum(|topic| topic.bytes))]
}

async fn retention(client: &Client, side: Side, topics: &[String]) -> Result<Measurement, LinkerError> {
    let all = retention_of(client, side, topics).await?;
    let mut by_policy: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (topic, TopicRetention { ms, bytes, is_compacted, segment_ms }) in &all {
        let time = match (ms, segment_ms) {
            (None, _) => "no time limit".to_owned(),
            (Some(ms), 0) => format_rounded(*ms),
            (Some(ms), _) => {
                format!("{} plus up to {} (segment.ms)", format_rounded(*ms), format_rounded(*segment_ms))
            }
        };
        let size =
            bytes.map(|bytes| format!(", at most {} per partition", format_size(bytes))).unwrap_or_default();
        by_policy
            .entry(format!("{time}{size}{}", if *is_compacted { ", compacted" } else { "" }))
            .or_default()
            .push(topic);
    }
    let longest_ms = all
        .values()
        .map(|topic| topic.ms.unwrap_or(u64::MAX).saturating_add(topic.segment_ms))
        .max()
        .unwrap_or(0);
    let observed = if longest_ms == u64::MAX {
        "no time limit".to_owned()
    } else {
        format!("up to {}", format_rounded(longest_ms))
    };
    // JSON numbers above 2^53 lose precision in many parsers.
    Ok(Measurement::new(Check::Retention, Some(side), observed)
        .with_value(longest_ms.min(1 << 53))
        .with_figures(retention_figures(&all))
        .with_details(by_policy.iter().map(|(policy, topics)| format!("{policy}: {}", named(topics)))))
}

#[cfg(test)]
mod tests {
    use towpath_plans::readiness::Readiness;

    use super::*;

    #[test]
    fn access_fails_unless_the_applications_and_the_service_are_named_users() {
        for (reader, service, expected) in [
            ("User:ranker", "User:towpath", None),
            (EVERYBODY, "User:towpath", Some(Readiness::Fail)),
            (ANONYMOUS, "User:towpath", Some(Readiness::Fail)),
            ("User:ranker", ANONYMOUS, Some(Readiness::Fail)),
        ] {
            let allowed = BTreeMap::from([(("read", reader.to_owned()), vec!["orders"])]);
            let result = open_access("target", service, &allowed).map(|shortfall| shortfall.result);
            assert_eq!(result, expected, "{reader}, {service}");
        }
    }
}
