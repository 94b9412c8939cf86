//! Applies the rule for changes ([`towpath_plans::changes`]) to the configs of one topic. Pure.

use std::collections::BTreeSet;

use towpath_linker_base::cluster::TargetFeatures;
use towpath_plans::Side;
use towpath_plans::changes::{
    Action, Agreed, Change, ComparedConfig, Decision, Phase, RetentionIntent, Step, Values, extends_retention,
};
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::ConfigSource;

use super::retention::{deletes_more, is_lower};
use super::settings::{
    self, AFTER, BEFORE, COPIED, Configs, DIFFERENCE, MESSAGE_BYTES, OWN_CONFIGS, SUSPENDED, TIMESTAMPS,
    setting, value,
};
use crate::link::agreements::AgreedValues;

/// The configs of one topic on both clusters.
pub(crate) struct ComparedConfigs<'a> {
    pub topic: &'a str,
    pub source: &'a Configs,
    pub target: &'a Configs,
    pub features: TargetFeatures,
    pub phase: Phase,
    /// The producer cutover; `None` while the producers write to the source.
    pub moved: Option<&'a ProducersMove>,
    pub intent: &'a RetentionIntent,
    /// For the commands in fixes.
    pub source_bootstrap: &'a [String],
}

impl ComparedConfigs<'_> {
    /// Returns the configs that differ or need a request. `agreed` is `None` at the topic's first comparison,
    /// and has the new state afterwards.
    pub fn decide(&self, agreed: &mut Option<AgreedValues>) -> Vec<Decision> {
        let is_first = agreed.is_none();
        let mut previous = agreed.take().unwrap_or_default();
        let agreed = agreed.insert(AgreedValues::new());
        let mut wanted = if self.moved.is_some() {
            settings::wanted_after_cutover(self.features, self.source, self.target)
        } else {
            settings::wanted_on(self.features, self.source)
        };
        let mut keys: BTreeSet<String> = wanted.keys().cloned().collect();
        keys.extend(self.target.keys().filter(|key| self.is_compared_override(key)).cloned());
        let mut decisions = Vec::new();
        for key in keys {
            let source = wanted.remove(&key);
            let inherited_or_own = value(self.target, &key).map(str::to_owned);
            let counts =
                self.is_overridden(&key) || COPIED.contains(&key.as_str()) || inherited_or_own == source;
            let values = Values { source, target: if counts { inherited_or_own } else { None } };
            if !self.target.contains_key(&key) {
                decisions.push(Decision { key, values, step: Step::Unsupported, permit: None });
                continue;
            }
            let mut state = previous.remove(&key).unwrap_or_default();
            if self.moved.is_some() && values.target.as_deref() == Some(SUSPENDED) {
                // Only the link sets this value, so the source's bound applies whatever was agreed.
                state = Agreed::on(Values::both(values.target.clone()));
            } else if is_first && self.accepts_first_difference(&key) {
                state = Agreed::on(values.clone());
            }
            let compared = ComparedConfig {
                topic: self.topic,
                key: &key,
                values: &values,
                is_overridden_on_target: self.is_overridden(&key),
                source_leads: self.source_leads(),
                phase: self.phase,
                intended: self.intent.intended(&key),
                is_extended: self.intent.is_extended(&key),
            };
            let decision = compared.decide(&mut state, |side| self.change_on(side, &key, &values));
            if !state.is_empty() {
                agreed.insert(key.clone(), state);
            }
            if decision.step != Step::Reconcile(Action::Nothing) {
                decisions.push(decision);
            }
        }
        decisions
    }

    pub fn is_overridden(&self, key: &str) -> bool {
        self.target.get(key).is_some_and(|config| config.source == ConfigSource::Resource)
    }

    /// Whether the target's value deletes or rejects records that the source keeps.
    pub fn endangers_records(&self, key: &str) -> bool {
        deletes_more(key, self.source, self.target)
            || (key == MESSAGE_BYTES && is_lower(key, self.source, self.target))
    }

    /// The link sets both timestamp bounds instead of [`DIFFERENCE`], which could still reject the backlog.
    fn is_compared_override(&self, key: &str) -> bool {
        let is_local = settings::is_left(key)
            || key.starts_with(OWN_CONFIGS)
            || (key == DIFFERENCE && self.moved.is_some());
        self.is_overridden(key) && self.source.contains_key(key) && !is_local
    }

    /// Whether the topic has not been part of a producer cutover, so that the target's topic is only a copy.
    fn source_leads(&self) -> bool {
        self.moved.is_none_or(|moved| !moved.topics.iter().any(|topic| topic == self.topic))
    }

    /// A link that an earlier version has cut over has no agreed state. Either side may have caused a
    /// difference that arose after that cutover, so both sides count as changed.
    fn accepts_first_difference(&self, key: &str) -> bool {
        self.source_leads()
            || self.moved.is_some_and(|moved| moved.settings_left.contains(&setting(self.topic, key)))
    }

    fn change_on(&self, side: Side, key: &str, values: &Values) -> Change {
        let (changed, other, is_removed) = match side {
            Side::Source => (self.source, self.target, values.source.is_none()),
            Side::Target => (self.target, self.source, !self.is_overridden(key)),
        };
        if is_removed {
            Change::ConfigRemoved
        } else if deletes_more(key, other, changed) {
            Change::RetentionShortened
        } else if value(other, key)
            .zip(value(changed, key))
            .is_some_and(|(other, changed)| extends_retention(key, other, changed))
        {
            Change::RetentionExtended
        } else if [BEFORE, AFTER, DIFFERENCE].contains(&key)
            || (key == MESSAGE_BYTES && is_lower(key, other, changed))
        {
            Change::InputLimited
        } else if key == TIMESTAMPS {
            Change::TimestampTypeChanged
        } else {
            Change::ConfigChanged
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kafka_protocol::messages::ApiKey;
    use towpath_plans::alarms::AlarmKind;
    use towpath_plans::changes::REQUESTS;
    use towpath_wire::client::admin::ConfigSource::{Broker, Resource};
    use towpath_wire::client::admin::ConfigValue;

    use super::*;
    use crate::link::configs::alarms::ConfigAlarms;

    const RETENTION: &str = "retention.ms";

    /// The comparisons of one topic after the producer cutover.
    struct Comparisons {
        moved: ProducersMove,
        agreed: Option<AgreedValues>,
        alarms: ConfigAlarms,
    }

    impl Comparisons {
        fn new() -> Comparisons {
            let moved = ProducersMove { topics: vec!["views".into()], ..ProducersMove::new("views") };
            Comparisons { moved, agreed: None, alarms: ConfigAlarms::default() }
        }

        fn steps(
            &mut self,
            key: &str,
            source: (&str, ConfigSource),
            target: (&str, ConfigSource),
        ) -> Vec<Step> {
            let [source, target] = [source, target].map(|on_side| {
                let all = [(key, on_side), (TIMESTAMPS, ("CreateTime", Resource))];
                Configs::from(all.map(|(key, (value, source))| {
                    (key.to_owned(), ConfigValue { value: Some(value.into()), source, read_only: false })
                }))
            });
            let compared = ComparedConfigs {
                topic: "views",
                source: &source,
                target: &target,
                features: TargetFeatures::KAFKA,
                phase: Phase::BothWays,
                moved: Some(&self.moved),
                intent: &RetentionIntent::default(),
                source_bootstrap: &[],
            };
            let decisions = compared.decide(&mut self.agreed);
            self.alarms.update(&compared, &decisions, Duration::ZERO);
            decisions.iter().map(|decision| decision.step).collect()
        }
    }

    #[test]
    fn every_request_of_the_protocol_is_classified_once() {
        let mut known = Vec::from_iter(ApiKey::iter().map(|key| format!("{key:?}")));
        known.sort();
        let mut classified = Vec::from_iter(REQUESTS.iter().map(|(name, _)| *name));
        classified.sort();
        assert_eq!(classified, known);
    }

    #[test]
    fn a_link_of_an_earlier_version_overwrites_no_value_at_its_first_comparison() {
        let conflict = Step::Reconcile(Action::Conflict(AlarmKind::ChangeNotFollowed));
        assert_eq!(Comparisons::new().steps(RETENTION, ("5", Resource), ("9", Resource)), [conflict]);

        let mut known = Comparisons::new();
        known.moved.settings_left.push(setting("views", RETENTION));
        assert_eq!(known.steps(RETENTION, ("5", Resource), ("9", Resource)), [Step::Reconcile(Action::Keep)]);
    }

    #[test]
    fn a_new_default_of_the_sources_brokers_reaches_the_target() {
        let mut comparisons = Comparisons::new();
        assert!(comparisons.steps(RETENTION, ("5", Broker), ("5", Resource)).is_empty());
        let copy = Step::Reconcile(Action::Copy { to: Side::Target });
        assert_eq!(comparisons.steps(RETENTION, ("9", Broker), ("5", Resource)), [copy]);
    }

    #[test]
    fn the_configs_of_one_cluster_do_not_flow_back() {
        for key in ["segment.ms", "min.insync.replicas"] {
            let mut comparisons = Comparisons::new();
            comparisons.steps(key, ("1", Resource), ("1", Resource));
            assert!(comparisons.steps(key, ("1", Resource), ("2", Resource)).is_empty(), "{key}");
        }
    }

    #[test]
    fn an_old_message_format_on_the_source_raises_an_alarm() {
        for (format, kinds) in [("0.10.2-IV0", vec![AlarmKind::WriteBackConfig]), ("0.11.0-IV2", vec![])] {
            let mut comparisons = Comparisons::new();
            comparisons.steps("message.format.version", (format, Resource), ("3.0-IV1", Broker));
            assert_eq!(
                Vec::from_iter(comparisons.alarms.all(Duration::ZERO).iter().map(|it| it.kind)),
                kinds
            );
        }
    }

    #[test]
    fn only_the_alarm_about_a_restored_config_ends_with_time() {
        for (target, later, alarms) in
            [(("9", Broker), ("-1", Resource), 0), (("9", Resource), ("9", Resource), 1)]
        {
            let mut comparisons = Comparisons::new();
            for target in [("-1", Resource), target, later] {
                comparisons.steps(RETENTION, ("-1", Resource), target);
            }
            assert_eq!(comparisons.alarms.endangering_records(Duration::from_secs(130)).len(), 1);
            assert_eq!(comparisons.alarms.all(Duration::from_secs(310)).len(), alarms);
        }
    }

    #[test]
    fn an_acknowledged_copy_that_takes_no_effect_raises_an_alarm() {
        const NO_BOUND: &str = "9223372036854775807";
        let configs = |all: &[(&str, &str)]| {
            let own =
                |value: &str| ConfigValue { value: Some(value.into()), source: Resource, read_only: false };
            let mut configs =
                Configs::from_iter(all.iter().map(|(key, value)| ((*key).to_owned(), own(value))));
            configs.insert(TIMESTAMPS.to_owned(), own("CreateTime"));
            configs
        };
        let Comparisons { moved, mut agreed, alarms } = Comparisons::new();
        for (seconds, difference, on_target, is_ineffective) in [
            (0, "5", "5", false),
            (5, "5", NO_BOUND, false),
            (30, "5", NO_BOUND, false),
            (35, "5", NO_BOUND, true),
            (40, NO_BOUND, NO_BOUND, false),
        ] {
            let now = Duration::from_secs(seconds);
            let source = configs(&[(DIFFERENCE, difference), (BEFORE, NO_BOUND), (AFTER, "7")]);
            let target = configs(&[(BEFORE, on_target), (AFTER, "7")]);
            let compared = ComparedConfigs {
                topic: "views",
                source: &source,
                target: &target,
                features: TargetFeatures::KAFKA,
                phase: Phase::BothWays,
                moved: Some(&moved),
                intent: &RetentionIntent::default(),
                source_bootstrap: &[],
            };
            let decisions = compared.decide(&mut agreed);
            alarms.update(&compared, &decisions, now);
            assert_eq!(alarms.is_ineffective("views", BEFORE), is_ineffective, "{seconds}");
            let raised = alarms.all(now);
            assert_eq!(raised.len(), usize::from(is_ineffective), "{seconds}");
            assert!(raised.iter().all(|alarm| alarm.fix.text.contains(DIFFERENCE)));
            for decision in &decisions {
                alarms.acknowledge_copy("views", decision, now);
            }
        }
    }
}
