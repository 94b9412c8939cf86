//! The source's retention by time and by size, queried once for all groups of a family.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::cluster::shared_query::Sharing;
use towpath_linker_base::cluster::sizes::partition_bytes;
use towpath_wire::client::admin::{ConfigValue, Each, describe_topic_configs};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::FamilyGroups;

/// A topic's retention limits. There are none if the topic is only compacted, or has unlimited retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// `retention.ms`.
    pub ms: Option<i64>,
    /// `retention.bytes`, which applies to each partition.
    pub bytes: Option<i64>,
}

/// A snapshot of the retention limits and partition sizes of a family's topics.
#[derive(Debug)]
pub struct Retained {
    /// The source's limits, by topic.
    pub retention: Each<String, Retention>,
    /// The size on the target of each partition with `retention.bytes`. The target has the same batches, and
    /// DescribeLogDirs on the source would need another permission.
    pub mirrored_bytes: Result<BTreeMap<TopicPartition, i64>, ClientError>,
}

impl FamilyGroups {
    /// The retention of `topics` and of all other topics of the family, queried at most `age_max` before this
    /// call.
    ///
    /// # Errors
    /// The source fails to describe the topic configs.
    pub(in crate::moves) async fn retained(
        &self,
        topics: &BTreeSet<&str>,
        age_max: Duration,
    ) -> Result<Arc<Retained>, ClientError> {
        let link = &self.link;
        let query = || {
            let mut all = link.mirror.topics();
            all.extend(link.plan.uses.iter().cloned());
            all.extend(topics.iter().map(|topic| (*topic).to_owned()));
            Retained::ask(&link.source.client, &link.target.client, all)
        };
        let shared = self.retained.get(&link.env, Sharing::within(age_max), async { query().await }).await?;
        if topics.iter().all(|topic| shared.retention.contains_key(*topic)) {
            return Ok(shared);
        }
        query().await.map(Arc::new)
    }
}

impl Retained {
    pub(crate) async fn ask(
        source: &Client,
        target: &Client,
        topics: BTreeSet<String>,
    ) -> Result<Retained, ClientError> {
        let described = describe_topic_configs(source, &Vec::from_iter(topics)).await?;
        let described = described.into_iter();
        let retention: Each<String, Retention> = described
            .map(|(topic, configs)| (topic, configs.map(|configs| Retention::of(&configs))))
            .collect();
        let is_by_size = |kept: &Result<Retention, _>| kept.as_ref().is_ok_and(|kept| kept.bytes.is_some());
        let by_size = retention.iter().filter(|(_, kept)| is_by_size(kept)).map(|(topic, _)| topic.as_str());
        let mirrored_bytes = partition_bytes(target, &Vec::from_iter(by_size)).await;
        Ok(Retained { retention, mirrored_bytes })
    }
}

impl Retention {
    fn of(configs: &BTreeMap<String, ConfigValue>) -> Retention {
        let value = |name: &str| configs.get(name).and_then(|config| config.value.as_deref());
        if value("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            return Retention::default();
        }
        let limit = |name| value(name).and_then(|limit| limit.parse().ok()).filter(|limit: &i64| *limit >= 0);
        Retention { ms: limit("retention.ms"), bytes: limit("retention.bytes") }
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::ConfigSource;

    use super::*;

    fn configs(values: &[(&str, &str)]) -> BTreeMap<String, ConfigValue> {
        let config = |(name, value): &(&str, &str)| {
            let value = ConfigValue {
                value: Some((*value).into()),
                source: ConfigSource::Resource,
                read_only: false,
            };
            ((*name).to_owned(), value)
        };
        values.iter().map(config).collect()
    }

    #[test]
    fn a_topic_keeps_records_by_time_and_by_size_unless_it_is_only_compacted() {
        let both = [("retention.ms", "1000"), ("retention.bytes", "500")];
        assert_eq!(Retention::of(&configs(&both)), Retention { ms: Some(1_000), bytes: Some(500) });
        let unlimited = [("retention.ms", "-1"), ("retention.bytes", "-1")];
        assert_eq!(Retention::of(&configs(&unlimited)), Retention::default());
        let compacted = [&both[..], &[("cleanup.policy", "compact")]].concat();
        assert_eq!(Retention::of(&configs(&compacted)), Retention::default());
    }
}
