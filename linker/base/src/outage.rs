//! Unreachable clusters, the groups that they affect, and the fix. Status, `/readyz`, metrics and the log
//! report outages from here; they are built from [`Reachability`] and the journal.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use towpath_api::{Affected, Outage};
use towpath_plans::Side;
use towpath_plans::transition::Route;

use crate::cluster::reachability::{Reachability, Unreachable};
use crate::state::{FamilyRecord, Recorded};
pub use crate::text::{named, second};

/// The end of the fix for an outage that stops groups on their target.
const IF_TARGET_LOST: &str = "; if it is lost permanently, `towpath rollback FAMILY --target-lost` resumes its groups on the source, \
                              and `towpath recovery FAMILY` prints the same steps for Kafka's own tools";

/// By family: the groups that may have instances on the target, whatever their route is.
pub type Redeployed = BTreeMap<String, Vec<String>>;

/// The present outages that affect a linked family, in order of clusters.
pub fn all(reachability: &Reachability, recorded: &Recorded, redeployed: &Redeployed) -> Vec<Outage> {
    affecting(reachability, &Vec::from_iter(recorded.families.values()), redeployed)
}

/// As [`all`], for these families only.
pub fn affecting(
    reachability: &Reachability,
    families: &[&FamilyRecord],
    redeployed: &Redeployed,
) -> Vec<Outage> {
    let unreachable = reachability.unreachable();
    let outages = unreachable.into_iter().map(|(cluster, unreachable)| {
        let bootstrap = reachability.bootstrap(&cluster);
        outage_of(cluster, unreachable, &bootstrap, families, redeployed)
    });
    outages.filter(|outage| !outage.families.is_empty()).collect()
}

fn outage_of(
    cluster: String,
    unreachable: Unreachable,
    bootstrap: &str,
    families: &[&FamilyRecord],
    redeployed: &Redeployed,
) -> Outage {
    let families = affected(&cluster, families, redeployed);
    let for_good = if stops_groups_on_target(&families) { IF_TARGET_LOST } else { "" };
    let fix = format!(
        "start the cluster, or restore the connection to it (test with `kafka-broker-api-versions.sh \
         --bootstrap-server {bootstrap}` on the service's host); mirroring then resumes automatically{for_good}"
    );
    Outage { cluster, since_ms: unreachable.since_ms, reason: unreachable.reason, families, fix }
}

fn stops_groups_on_target(families: &[Affected]) -> bool {
    families.iter().any(|family| family.side == Side::Target && !family.stopped.is_empty())
}

/// The part of an outage that affects `family`, with the fix for that family: its source may be the target of
/// another family.
pub fn of_family(outage: Outage, family: &str) -> Option<Outage> {
    let mut outage = outage.concerning(family)?;
    if !stops_groups_on_target(&outage.families) {
        outage.fix = outage.fix.replace(IF_TARGET_LOST, "");
    }
    Some(outage)
}

/// One sentence: which cluster, since when, why, what it stops, and what to do.
pub fn sentence(outage: &Outage) -> String {
    let stopped: Vec<&str> =
        outage.families.iter().flat_map(|family| &family.stopped).map(String::as_str).collect();
    let families: Vec<&str> = outage.families.iter().map(|family| family.family.as_str()).collect();
    let groups = match stopped.as_slice() {
        [] => "no group, only".to_owned(),
        [one] => format!("group {one} and"),
        _ => format!("groups {} and", named(&stopped)),
    };
    // Without this, an outage of a source that stops no group would seem harmless.
    let is_source = outage.families.iter().any(|family| family.side == Side::Source);
    let producers = if is_source && stopped.is_empty() {
        "; producers that have not been cut over cannot write, even through the target"
    } else {
        ""
    };
    let Outage { cluster, since_ms, reason, fix, .. } = outage;
    format!(
        "{cluster} has been unreachable since {} ({reason}); this stops {groups} the mirror of {}{producers}; fix: {fix}",
        second(*since_ms),
        named(&families)
    )
}

/// Linked families that use the cluster.
fn affected(cluster: &str, families: &[&FamilyRecord], redeployed: &Redeployed) -> Vec<Affected> {
    let mut affected = Vec::new();
    for record in families.iter().filter(|record| !record.is_over()) {
        let plan = &record.linked.plan;
        let family = &plan.family;
        for (side, name, here) in
            [(Side::Source, &plan.source, Route::Source), (Side::Target, &plan.target, Route::Target)]
        {
            if name != cluster {
                continue;
            }
            // A group without a record is on the source. A cancelled or completed one is not reported.
            let route = |group: &str| match record.groups.get(group) {
                None => Some(Route::Source),
                Some(group) => (!group.state.is_over()).then(|| group.route()),
            };
            let groups =
                plan.groups.iter().filter_map(|group| Some((group.name.clone(), route(&group.name)?)));
            let is_redeployed = |group: &String| {
                side == Side::Target && redeployed.get(family).is_some_and(|groups| groups.contains(group))
            };
            let (stopped, running): (Vec<_>, Vec<_>) = groups.partition(|(name, route)| {
                *route == here || *route == Route::Draining || is_redeployed(name)
            });
            let names = |groups: Vec<(String, Route)>| groups.into_iter().map(|(name, _)| name).collect();
            let (stopped, running) = (names(stopped), names(running));
            affected.push(Affected { family: family.clone(), side, stopped, running });
        }
    }
    affected
}

/// The gauges of outages.
pub struct OutageGauges {
    since: IntGaugeVec,
    groups: IntGaugeVec,
    shown: Mutex<Shown>,
}

/// Labels of the exported series.
#[derive(Default)]
struct Shown {
    clusters: BTreeSet<String>,
    groups: BTreeSet<[String; 3]>,
}

impl OutageGauges {
    /// Registers them, once per process.
    ///
    /// # Errors
    /// They are registered already.
    pub fn register(registry: &Registry) -> prometheus::Result<OutageGauges> {
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            let gauge = IntGaugeVec::new(Opts::new(format!("towpath_linker_{name}"), help), labels)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        Ok(OutageGauges {
            since: gauge(
                "cluster_unreachable_since_timestamp_seconds",
                "Time of the last response from an unreachable cluster; 0 while the cluster is reachable",
                &["cluster"],
            )?,
            groups: gauge(
                "group_outage",
                "Present while one of the group's clusters is unreachable: 1 if the group consumes from that cluster, otherwise 0",
                &["cluster", "family", "group"],
            )?,
            shown: Mutex::default(),
        })
    }

    /// Exports the present outages; `used` are the clusters that linked families use.
    pub fn observe(&self, used: BTreeSet<String>, outages: &[Outage]) {
        let mut shown = self.shown.lock();
        for cluster in &used {
            let since_ms =
                outages.iter().find(|outage| outage.cluster == *cluster).map_or(0, |one| one.since_ms);
            self.since.with_label_values(&[cluster]).set(since_ms / 1_000);
        }
        let mut groups = BTreeSet::new();
        for outage in outages {
            for Affected { family, stopped, running, .. } in &outage.families {
                let all =
                    stopped.iter().map(|group| (group, 1)).chain(running.iter().map(|group| (group, 0)));
                for (group, stopped) in all {
                    let labels = [outage.cluster.clone(), family.clone(), group.clone()];
                    self.groups.with_label_values(&labels).set(stopped);
                    groups.insert(labels);
                }
            }
        }
        // Removes obsolete series. They exist, so the removal cannot fail.
        for cluster in shown.clusters.difference(&used) {
            let _ = self.since.remove_label_values(&[cluster]);
        }
        for labels in shown.groups.difference(&groups) {
            let _ = self.groups.remove_label_values(labels);
        }
        *shown = Shown { clusters: used, groups };
    }
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use towpath_plans::Plan;
    use towpath_plans::model::GroupPlan;
    use towpath_plans::transition::{GroupMove, GroupState, LinkRecord, LinkState};

    use super::*;
    use crate::state::{Entry, Linked};

    /// Family `views`: `ranker` is on the target, `features` on the source, `audit` completed. `carts` has no
    /// group, `orders` was cancelled.
    fn recorded() -> Recorded {
        let mut recorded = Recorded::default();
        for family in ["views", "carts", "orders"] {
            let mut plan = Plan::new(family, "legacy", "towpath");
            if family == "views" {
                plan.groups = ["ranker", "features", "audit"].map(GroupPlan::named).into();
            }
            recorded.apply(&Entry::Linked(Box::new(Linked::of(plan))));
        }
        for (group, state) in [("ranker", GroupState::OnTarget), ("audit", GroupState::Completed)] {
            let moved = GroupMove { state, ..GroupMove::new("views", group, 0) };
            recorded.apply(&Entry::Group(Box::new(moved)));
        }
        recorded.apply(&Entry::Link(LinkRecord { state: LinkState::Cancelled, ..LinkRecord::new("orders") }));
        recorded
    }

    fn outage(cluster: &str) -> Outage {
        let unreachable =
            Unreachable { since_ms: 1_795_438_800_000, reason: "cannot reach a:1: refused".into() };
        outage_of(
            cluster.into(),
            unreachable,
            "a:1",
            &Vec::from_iter(recorded().families.values()),
            &Redeployed::new(),
        )
    }

    #[test]
    fn an_outage_stops_the_groups_that_read_there_and_no_others() {
        let groups = |cluster: &str| {
            let views = outage(cluster).concerning("views").unwrap().families.remove(0);
            (views.side, views.stopped, views.running)
        };
        let (ranker, features) = (vec!["ranker".to_owned()], vec!["features".to_owned()]);
        assert_eq!(groups("legacy"), (Side::Source, features.clone(), ranker.clone()));
        assert_eq!(groups("towpath"), (Side::Target, ranker, features));
        assert_eq!(outage("legacy").concerning("orders"), None);
        assert!(outage("elsewhere").families.is_empty());
    }

    #[test]
    fn its_sentence_names_cluster_time_groups_and_what_to_run() {
        let text = sentence(&outage("legacy"));
        let expected = "legacy has been unreachable since 2026-11-23 13:00:00Z (cannot reach a:1: refused); this stops \
                        group features and the mirror of carts, views; fix: start the cluster";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.contains("`kafka-broker-api-versions.sh --bootstrap-server a:1`"), "{text}");
        assert!(
            !text.contains("towpath recovery") && sentence(&outage("towpath")).contains("towpath recovery")
        );
        let carts = sentence(&outage("legacy").concerning("carts").unwrap());
        assert!(carts.contains("this stops no group, only the mirror of carts; producers"), "{carts}");
    }

    #[test]
    fn only_a_family_with_groups_on_the_unreachable_target_is_advised_to_roll_back() {
        let advises =
            |family: &str| of_family(outage("towpath"), family).unwrap().fix.contains("--target-lost");
        assert!(advises("views") && !advises("carts"));
    }

    #[test]
    fn many_names_are_counted() {
        let names = ["a", "b", "c", "d", "e", "f", "g"];
        assert_eq!(
            (named(&names[..5]), named(&names)),
            ("a, b, c, d, e".into(), "a, b, c, d, e and 2 more".into())
        );
    }

    #[test]
    fn gauges_show_an_outage_while_it_lasts() {
        let registry = Registry::new();
        let gauges = OutageGauges::register(&registry).unwrap();
        let text = || TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let used = || BTreeSet::from(["legacy".to_owned(), "towpath".to_owned()]);
        gauges.observe(used(), &[outage("legacy")]);
        for line in [
            "towpath_linker_cluster_unreachable_since_timestamp_seconds{cluster=\"legacy\"} 1795438800\n",
            "towpath_linker_cluster_unreachable_since_timestamp_seconds{cluster=\"towpath\"} 0\n",
            "towpath_linker_group_outage{cluster=\"legacy\",family=\"views\",group=\"features\"} 1\n",
            "towpath_linker_group_outage{cluster=\"legacy\",family=\"views\",group=\"ranker\"} 0\n",
        ] {
            assert!(text().contains(line), "{line}{}", text());
        }
        assert!(!text().contains("audit"), "{}", text());
        gauges.observe(used(), &[]);
        assert!(text().contains("_seconds{cluster=\"legacy\"} 0\n") && !text().contains("group_outage{"));
        gauges.observe(BTreeSet::new(), &[]);
        assert!(!text().contains("legacy"), "{}", text());
    }
}
