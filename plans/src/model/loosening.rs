//! Compares two versions of a plan, and finds each limit that the later one loosens.
//!
//! The comparison covers every setting of [`Plan::explain`]. Any change of a key without a rule counts, so
//! that a new key cannot be loosened unnoticed.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::Plan;
use super::quantity::parse_duration;

impl Plan {
    /// One sentence for each limit, check or protection of `earlier` that this plan weakens or omits.
    pub fn loosened_since(&self, earlier: &Plan) -> Vec<String> {
        let mut loosened = Vec::new();
        for topic in earlier.topics.iter().filter(|topic| !self.topics.contains(topic)) {
            loosened.push(format!("topics no longer lists {topic}"));
        }
        let groups: BTreeSet<&str> = self.groups.iter().map(|group| group.name.as_str()).collect();
        for group in earlier.groups.iter().filter(|group| !groups.contains(group.name.as_str())) {
            loosened.push(format!("groups no longer lists {}", group.name));
        }
        if earlier.measures_freshness() && !self.measures_freshness() {
            loosened.push("freshness is no longer measured".to_owned());
        }
        let failures = self.failures();
        for kind in earlier.failures().into_iter().filter(|kind| !failures.contains(kind)) {
            loosened.push(format!("a {kind} failure no longer needs a recovery drill"));
        }
        let values: BTreeMap<String, String> =
            self.explain().into_iter().map(|setting| (setting.path, setting.value)).collect();
        for setting in earlier.explain() {
            let Some(after) = values.get(&setting.path) else { continue };
            let (path, before) = (&setting.path, &setting.value);
            if before != after && Looser::of(path).applies(before, after) {
                let after = if after.is_empty() { "none" } else { after.as_str() };
                loosened.push(format!("{path} changed from {before} to {after}"));
            }
        }
        loosened
    }
}

/// Which changes of a key loosen the plan.
#[derive(Clone, Copy)]
enum Looser {
    Higher,
    /// 0 means that there is no limit.
    HigherOrZero,
    Lower,
    /// A change to one of these values.
    To(&'static [&'static str]),
    /// The removal or replacement of a value.
    OnceSet,
    WithFewerNames,
    WithMoreNames,
    /// An empty list allows everything.
    WithMoreNamesOrNone,
    Always,
    Never,
}

impl Looser {
    fn of(path: &str) -> Looser {
        let key = path.rsplit_once("].").map_or(path, |(_, key_of_group)| key_of_group);
        match key {
            "pause_max"
            | "freshness_max"
            | "waves.parallel"
            | "freshness.interval"
            | "readiness.age_max"
            | "readiness.replay_max"
            | "readiness.recovery_max"
            | "gates.lag_max"
            | "gates.lag_messages_max"
            | "gates.uncompared_records_max"
            | "gates.uncompared_max"
            | "gates.open_transaction_max"
            | "gates.clock_skew_max"
            | "gates.observation_age_max" => Looser::Higher,
            "freshness_budget" | "readiness.retention_max" | "readiness.monthly_cost_max" => {
                Looser::HigherOrZero
            }
            "overlap_wait" | "waves.soak" | "freshness.after_complete" | "gates.way_back_min" => {
                Looser::Lower
            }
            "no_outputs" | "no_other_outputs" | "keep_idle_producers" => Looser::To(&["true"]),
            "gates.members_ready" => Looser::To(&["false"]),
            "stop" => Looser::To(&["at_once", "fence"]),
            "fence" => Looser::To(&["evict"]),
            "uncommitted" => Looser::To(&["latest", "none"]),
            "security" | "schemas" => Looser::To(&["own"]),
            "offsets" => Looser::To(&["translated"]),
            "evidence.contents" => Looser::To(&["samples"]),
            "feature_store" | "ranker" | "streams" | "waves.canary" => Looser::OnceSet,
            "after" | "writes" | "transactional_ids" | "uses" | "connectors" | "readiness.require" => {
                Looser::WithFewerNames
            }
            "ignored_topics" | "omit_history_of" | "translate_offsets_of" => Looser::WithMoreNames,
            "regions" => Looser::WithMoreNamesOrNone,
            // Other keys can imply these two, so their effect is compared instead.
            "freshness.enabled" | "readiness.failures" => Looser::Never,
            // These set how the work is done, and no check depends on them.
            "redeploy" | "link.bandwidth_max" | "link.backoff_fetch" | "link.fetch_max"
            | "link.sync_interval" | "diff.bandwidth_max" | "diff.range_offsets" | "diff.samples_max" => {
                Looser::Never
            }
            // For example, a longer window dilutes an outage, and a shorter one forgets it sooner.
            _ => Looser::Always,
        }
    }

    /// The values differ, and are spelled as in a plan file.
    fn applies(self, before: &str, after: &str) -> bool {
        let unless_zero = |text: &str| amount(text).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        match self {
            Looser::Higher => amount(after).unwrap_or(u64::MAX) > amount(before).unwrap_or(u64::MAX),
            Looser::HigherOrZero => unless_zero(after) > unless_zero(before),
            Looser::Lower => amount(after) < amount(before),
            Looser::To(values) => values.contains(&after),
            Looser::OnceSet => !matches!(before, "" | "none"),
            Looser::WithFewerNames => !names(before).is_subset(&names(after)),
            Looser::WithMoreNames => !names(after).is_subset(&names(before)),
            Looser::WithMoreNamesOrNone => {
                let (before, after) = (names(before), names(after));
                !before.is_empty() && (after.is_empty() || !after.is_subset(&before))
            }
            Looser::Always => true,
            Looser::Never => false,
        }
    }
}

/// A number, or a duration in milliseconds; `None` for a word, which sets no limit.
fn amount(text: &str) -> Option<u64> {
    text.parse::<u64>().ok().or_else(|| parse_duration(text).ok())
}

fn names(list: &str) -> BTreeSet<&str> {
    list.trim_matches(['[', ']']).split(", ").filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(more: &str) -> Plan {
        Plan::from_yaml("plan", &format!("family: views\nsource: a\ntarget: b\n{more}")).unwrap()
    }

    #[test]
    fn every_loosened_limit_is_named_and_no_tightened_one() {
        let strict = plan(
            "topics: [views, carts]\n\
             groups: [{ name: ranker, freshness_budget: 2s, ranker: probe }, { name: etl, freshness_budget: 1m }, audit]\n\
             gates: { way_back_min: 2d }\n\
             regions: [eu-west-1]\n\
             readiness: { require: [freshness, replay], monthly_cost_max: 100 }",
        );
        let loose = plan(
            "topics: [views]\n\
             groups: [{ name: ranker, freshness_budget: 30s }, { name: etl, freshness_budget: 0 }]\n\
             gates: { lag_max: 5s, members_ready: false }\n\
             readiness: { require: [freshness], failures: [broker] }",
        );
        let expected = [
            "topics no longer lists carts",
            "groups no longer lists audit",
            "a consumer failure no longer needs a recovery drill",
            "groups[ranker].freshness_budget changed from 2s to 30s",
            "groups[ranker].ranker changed from probe to none",
            "groups[etl].freshness_budget changed from 1m to 0",
            "gates.lag_max changed from 2s to 5s",
            "gates.members_ready changed from true to false",
            "gates.way_back_min changed from 2d to 1d",
            "regions changed from [eu-west-1] to []",
            "readiness.require changed from [freshness, replay] to [freshness]",
            "readiness.monthly_cost_max changed from 100 to 0",
        ];
        assert_eq!(loose.loosened_since(&strict), expected);
        assert_eq!(strict.loosened_since(&loose), Vec::<String>::new());
    }

    #[test]
    fn deciding_a_budget_loosens_nothing_but_withdrawing_it_does() {
        let with_budget = |budget: &str| {
            plan(&format!("topics: [views]\ngroups: [{{ name: ranker, freshness_budget: {budget} }}]"))
        };
        let (undecided, decided) = (with_budget("undecided"), with_budget("1m"));
        assert!(decided.loosened_since(&undecided).is_empty());
        let withdrawn = ["groups[ranker].freshness_budget changed from 1m to undecided"];
        assert_eq!(undecided.loosened_since(&decided), withdrawn);
    }

    #[test]
    fn any_change_of_a_key_without_a_rule_counts() {
        assert!(Looser::of("gates.added_later").applies("2s", "1s"));
    }
}
