//! Determines the retention that a source topic inherits from its brokers.
//!
//! Each broker describes a topic with its own defaults, and an administrator may shorten `log.retention.ms` on one
//! broker whose disk is full. The link must not apply that value to the whole topic, so it uses the longest
//! retention among the topic's leaders.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use towpath_plans::removal::{retains_less, retention_configs};
use towpath_wire::client::admin::{ConfigSource, describe_topic_configs_on};
use towpath_wire::client::{Client, TopicMetadata};

use crate::link::configs::settings::{Configs, value};

const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Queries the source's leaders during one comparison.
pub(crate) struct Leaders<'a> {
    source: &'a Client,
    /// A producer move waits for the comparison, so a broker that does not respond may delay it only once.
    silent: BTreeSet<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inherited {
    Uniform,
    /// Some partitions expire earlier than the topic's values say, or a leader has not responded.
    Uncertain,
}

/// Whether the topic inherits a retention config whose value is not the `known` one.
pub(super) fn inherits_new_value<'a>(configs: &Configs, known: impl Fn(&str) -> Option<&'a str>) -> bool {
    inherited_keys(configs).into_iter().any(|key| value(configs, key) != known(key))
}

fn inherited_keys(configs: &Configs) -> Vec<&'static str> {
    let is_inherited =
        |key: &&str| configs.get(*key).is_some_and(|config| config.source != ConfigSource::Resource);
    retention_configs().filter(is_inherited).collect()
}

impl<'a> Leaders<'a> {
    pub fn of(source: &'a Client) -> Leaders<'a> {
        Leaders { source, silent: BTreeSet::new() }
    }

    /// Corrects the inherited values in `configs`, which any one broker has described. If a leader does not
    /// respond, the `known` values stay.
    pub async fn confirm<'k>(
        &mut self,
        name: &str,
        topic: &TopicMetadata,
        configs: &mut Configs,
        known: impl Fn(&str) -> Option<&'k str>,
    ) -> Inherited {
        let keys = inherited_keys(configs);
        let has_leaders = topic.partitions.iter().all(|partition| partition.leader.is_some());
        if keys.is_empty() || (has_leaders && self.source.brokers().len() == 1) {
            return Inherited::Uniform;
        }
        let leaders: BTreeSet<i32> =
            topic.partitions.iter().filter_map(|partition| partition.leader).collect();
        let queried = &leaders - &self.silent;
        let mut requests = Vec::new();
        for leader in &queried {
            requests.push(tokio::time::timeout(
                RESPONSE_MAX,
                describe_topic_configs_on(self.source, *leader, name),
            ));
        }
        let mut described = Vec::new();
        for (response, leader) in join_all(requests).await.into_iter().zip(queried) {
            if let Ok(response) = response {
                described.extend(response.ok());
            } else {
                self.silent.insert(leader);
            }
        }
        let is_complete = has_leaders && described.len() == leaders.len();
        let mut inherited = if is_complete { Inherited::Uniform } else { Inherited::Uncertain };
        for key in keys {
            let values = BTreeSet::from_iter(described.iter().filter_map(|configs| value(configs, key)));
            if values.len() > 1 {
                inherited = Inherited::Uncertain;
            }
            let longest = values
                .into_iter()
                .reduce(|longest, next| if retains_less(key, longest, next) { next } else { longest });
            let confirmed = if is_complete { longest } else { known(key).or(longest) };
            if let (Some(confirmed), Some(config)) = (confirmed, configs.get_mut(key)) {
                config.value = Some(confirmed.to_owned());
            }
        }
        inherited
    }
}
