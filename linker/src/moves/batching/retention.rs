//! The source's retention by time and by size, queried once for all groups of a family.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use towpath_env::Env;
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

/// Caches the last result for all groups of the family.
#[derive(Default)]
pub struct LastRetained(Mutex<Option<Cached>>);

struct Cached {
    /// When the query began, on the monotonic clock.
    asked: Duration,
    retained: Result<Arc<Retained>, ClientError>,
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
        let ask = async {
            let mut all = self.link.mirror.topics();
            all.extend(self.link.plan.uses.iter().cloned());
            all.extend(topics.iter().map(|topic| (*topic).to_owned()));
            Retained::ask(&self.link.source.client, &self.link.target.client, all).await
        };
        self.last_retained.get_or_query(&self.link.env, topics, age_max, ask).await
    }
}

impl LastRetained {
    /// Returns the cached result if it covers `topics` and was requested at most `age_max` before this call,
    /// or while this call waited for the lock. Otherwise, queries again. Errors are cached too.
    async fn get_or_query(
        &self,
        env: &Env,
        topics: &BTreeSet<&str>,
        age_max: Duration,
        ask: impl Future<Output = Result<Retained, ClientError>>,
    ) -> Result<Arc<Retained>, ClientError> {
        let oldest = env.elapsed().saturating_sub(age_max);
        let mut last = self.0.lock().await;
        let has_topics =
            |retained: &Retained| topics.iter().all(|topic| retained.retention.contains_key(*topic));
        let is_useful = |last: &&Cached| {
            last.asked >= oldest && last.retained.as_ref().map_or(true, |retained| has_topics(retained))
        };
        if let Some(last) = last.as_ref().filter(is_useful) {
            return last.retained.clone();
        }
        let asked = env.elapsed();
        let retained = ask.await.map(Arc::new);
        *last = Some(Cached { asked, retained: retained.clone() });
        retained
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
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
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

    #[tokio::test(start_paused = true)]
    async fn groups_that_look_in_the_same_round_ask_once_and_a_verb_gets_an_answer_of_its_own_time() {
        let (env, last, asked) = (Env::seeded(1, 0), LastRetained::default(), AtomicUsize::new(0));
        let (views, orders) = (BTreeSet::from(["views"]), BTreeSet::from(["orders"]));
        let look_for = |topics, age_max| {
            let asked = &asked;
            last.get_or_query(&env, topics, age_max, async move {
                asked.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(1)).await;
                let retention = topics.iter().map(|topic| ((*topic).to_owned(), Ok(Retention::default())));
                Ok(Retained { retention: retention.collect(), mirrored_bytes: Ok(BTreeMap::new()) })
            })
        };
        let look = |age_max| look_for(&views, age_max);
        let round = Duration::from_secs(10);
        assert!(join_all([round, Duration::ZERO, round].map(look)).await.iter().all(Result::is_ok));
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        look(round).await.unwrap();
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        look(Duration::ZERO).await.unwrap();
        assert_eq!(asked.load(Ordering::Relaxed), 2);
        tokio::time::sleep(round).await;
        look(round).await.unwrap();
        assert_eq!(asked.load(Ordering::Relaxed), 3);
        look_for(&orders, round).await.unwrap();
        assert_eq!(asked.load(Ordering::Relaxed), 4, "a topic that came since");
    }
}
