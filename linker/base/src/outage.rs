//! Clusters that are unreachable or reject the service's login, the groups that they affect, and the fix.
//! Status, `/readyz`, metrics and the log report outages from here; they are built from [`Reachability`] and
//! the journal.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use towpath_api::{Affected, Outage};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::gates::shell_word;
use towpath_plans::transition::{LinkState, Route};

use crate::cluster::reachability::{ProbeFailure, Reachability, Unreachable};
use crate::state::{FamilyRecord, Recorded};
pub use crate::text::{named, second};

/// By family: the groups that may have instances on the target, whatever their route is.
pub type Redeployed = BTreeMap<String, Vec<String>>;

/// The present outages that affect a linked or completed family, in order of clusters.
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
    let ProbeFailure { reason, is_login_rejected, fix } = unreachable.failure;
    let linked =
        families.iter().filter(|it| it.link.state != LinkState::Created && it.pending_failover().is_none());
    let can_fail_over = BTreeSet::from_iter(linked.map(|record| record.linked.plan.family.as_str()));
    let families = affected(&cluster, is_login_rejected, families, redeployed);
    let mut fix = fix.unwrap_or_else(|| {
        let then = if families.iter().all(|family| family.is_completed) {
            "if you have retired it, remove it from the service's configuration"
        } else {
            "mirroring then resumes automatically"
        };
        format!(
            "start the cluster, or restore the connection to it (test with `kafka-broker-api-versions.sh \
             --bootstrap-server {bootstrap}` on the service's host); {then}"
        )
    });
    if families
        .iter()
        .any(|family| family.side == Side::Source && can_fail_over.contains(family.family.as_str()))
    {
        fix.push_str(
            "; to continue without it, begin with `towpath cutover --all --accept source-lost --dry-run`",
        );
    }
    fix.push_str(&if_target_lost(&families));
    Outage { cluster, since_ms: unreachable.since_ms, reason, is_login_rejected, families, fix }
}

/// The families whose groups are stopped on their target, and can return to the source.
fn stopped_on_target(families: &[Affected]) -> Vec<&str> {
    let linked = families.iter().filter(|family| !family.is_completed);
    let stopped = linked.filter(|family| family.side == Side::Target && !family.stopped.is_empty());
    stopped.map(|family| family.family.as_str()).collect()
}

/// The end of the fix. It is empty unless the outage stops groups on their target.
fn if_target_lost(families: &[Affected]) -> String {
    let family = match stopped_on_target(families).as_slice() {
        [] => return String::new(),
        [family] => *family,
        _ => "FAMILY",
    };
    format!(
        "; if it is lost permanently, `{}` resumes its groups on the source, and `towpath recovery {}` prints the \
         same steps for Kafka's own tools",
        FixAction::RollbackTargetLost.of(family),
        shell_word(family)
    )
}

/// The part of an outage that affects `family`, with the fix for that family: its source may be the target of
/// another family.
pub fn of_family(outage: Outage, family: &str) -> Option<Outage> {
    let of_all_families = if_target_lost(&outage.families);
    let mut outage = outage.concerning(family)?;
    if let Some(common) = outage.fix.strip_suffix(of_all_families.as_str()) {
        outage.fix = format!("{common}{}", if_target_lost(&outage.families));
    }
    Some(outage)
}

/// Which cluster, since when, why, what it stops, and what to do.
pub fn alarm(outage: &Outage) -> Alarm {
    let (kind, cause) = if outage.is_login_rejected {
        (AlarmKind::LoginRejected, rejection_cause(outage))
    } else {
        (AlarmKind::ClusterUnreachable, unreachable_cause(outage))
    };
    let command = match stopped_on_target(&outage.families).as_slice() {
        [family] => Some(FixAction::RollbackTargetLost.of(*family)),
        _ => None,
    };
    let fix = Fix { text: outage.fix.clone(), command };
    Alarm::new(kind, cause, fix).of_cluster(&outage.cluster).since(outage.since_ms)
}

/// The outage's [`alarm`] as one sentence.
pub fn sentence(outage: &Outage) -> String {
    alarm(outage).to_string()
}

fn unreachable_cause(outage: &Outage) -> String {
    let Outage { cluster, since_ms, reason, families, .. } = outage;
    let stopped = listed_groups(families.iter().flat_map(|family| &family.stopped));
    let dependent = listed_groups(families.iter().flat_map(|family| &family.dependent));
    let groups = match (&stopped, &dependent) {
        (Some(stopped), _) => format!("{stopped} and "),
        (None, Some(_)) => String::new(),
        (None, None) => "no group, only ".to_owned(),
    };
    let mut cause = format!(
        "{cluster} has been unreachable since {} ({reason}); this stops {groups}{}",
        second(*since_ms),
        stopped_work(families, "the producers")
    );
    if let Some(dependent) = dependent {
        cause.push_str(&format!(", so {dependent} cannot receive records from {cluster}"));
    }
    let failed_over =
        Vec::from_iter(families.iter().filter(|it| it.has_failed_over).map(|it| it.family.as_str()));
    if !failed_over.is_empty() {
        cause.push_str(&format!("; the target serves {} since the failover", named(&failed_over)));
    }
    // Without this, an outage of a source that stops no group would seem harmless.
    if stopped.is_none()
        && families.iter().any(|family| family.side == Side::Source && !family.has_failed_over)
    {
        cause.push_str("; producers that have not been cut over cannot write, even through the target");
    }
    cause
}

fn rejection_cause(outage: &Outage) -> String {
    let Outage { cluster, since_ms, reason, families, .. } = outage;
    let mut cause = format!(
        "{cluster} has rejected the login of the linking service since {} ({reason}); {} stops when \
         its connections close",
        second(*since_ms),
        stopped_work(families, "the observation")
    );
    if let Some(dependent) = listed_groups(families.iter().flat_map(|family| &family.dependent)) {
        cause.push_str(&format!(", and without it {dependent} cannot receive records from {cluster}"));
    }
    cause
}

/// As in `the mirror of views`. `of_completed` is what a completed family has instead of a mirror.
fn stopped_work(families: &[Affected], of_completed: &str) -> String {
    let mut parts = Vec::new();
    for (work, is_completed) in [("the mirror", false), (of_completed, true)] {
        let of_kind = families.iter().filter(|family| family.is_completed == is_completed);
        let names = Vec::from_iter(of_kind.map(|family| family.family.as_str()));
        if !names.is_empty() {
            parts.push(format!("{work} of {}", named(&names)));
        }
    }
    parts.join(" and ")
}

fn listed_groups<'a>(groups: impl Iterator<Item = &'a String>) -> Option<String> {
    let groups: Vec<&str> = groups.map(String::as_str).collect();
    match groups.as_slice() {
        [] => None,
        [group] => Some(format!("group {group}")),
        _ => Some(format!("groups {}", named(&groups))),
    }
}

/// The linked and completed families that use the cluster.
fn affected(
    cluster: &str,
    is_login_rejected: bool,
    families: &[&FamilyRecord],
    redeployed: &Redeployed,
) -> Vec<Affected> {
    let mut affected = Vec::new();
    for record in families {
        let plan = &record.linked.plan;
        let family = &plan.family;
        if record.link.state == LinkState::Completed && plan.target == cluster {
            let groups = Vec::from_iter(plan.groups.iter().map(|group| group.name.clone()));
            let (stopped, running) =
                if is_login_rejected { (Vec::new(), groups) } else { (groups, Vec::new()) };
            let (family, side) = (family.clone(), Side::Target);
            affected.push(Affected {
                family,
                side,
                stopped,
                running,
                dependent: Vec::new(),
                is_completed: true,
                has_failed_over: false,
            });
        }
        if record.is_over() {
            continue;
        }
        for (side, name, here) in
            [(Side::Source, &plan.source, Route::Source), (Side::Target, &plan.target, Route::Target)]
        {
            if name != cluster {
                continue;
            }
            // Once the producers have moved, some of them may write to either cluster.
            let has_failed_over = side == Side::Source && record.pending_failover().is_some();
            let has_producers = (side == Side::Source || record.producers.is_some()) && !has_failed_over;
            let (mut stopped, mut running, mut dependent) = (Vec::new(), Vec::new(), Vec::new());
            for group in plan.groups.iter().map(|group| &group.name) {
                // A group without a record is on the source. A cancelled or completed one is not reported.
                let route = match record.groups.get(group) {
                    None => Route::Source,
                    Some(moved) if moved.state.is_over() => continue,
                    Some(moved) => moved.route(),
                };
                let is_redeployed = redeployed.get(family).is_some_and(|groups| groups.contains(group));
                let uses_cluster =
                    route == here || route == Route::Draining || (side == Side::Target && is_redeployed);
                // The applications have logins of their own.
                if uses_cluster && !is_login_rejected {
                    stopped.push(group.clone());
                    continue;
                }
                running.push(group.clone());
                let uses_other_cluster = route != here || (side == Side::Source && is_redeployed);
                if has_producers && uses_other_cluster {
                    dependent.push(group.clone());
                }
            }
            affected.push(Affected {
                family: family.clone(),
                side,
                stopped,
                running,
                dependent,
                is_completed: false,
                has_failed_over,
            });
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
        failed(
            cluster,
            ProbeFailure { reason: "cannot reach a:1: refused".into(), ..ProbeFailure::default() },
        )
    }

    fn failed(cluster: &str, failure: ProbeFailure) -> Outage {
        let unreachable = Unreachable { since_ms: 1_795_438_800_000, failure };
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
                        group features and the mirror of carts, views, so group ranker cannot receive records from \
                        legacy; fix: start the cluster";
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
    fn the_rollback_of_one_family_is_a_command_with_its_name() {
        let raised = alarm(&outage("towpath"));
        assert_eq!((raised.kind, raised.since_ms), (AlarmKind::ClusterUnreachable, 1_795_438_800_000));
        assert_eq!(raised.fix.command, Some(FixAction::RollbackTargetLost.of("views")));
        assert!(raised.fix.text.contains("`towpath rollback views --target-lost`"), "{raised}");
        assert_eq!(alarm(&outage("legacy")).fix.command, None);
    }

    #[test]
    fn a_rejected_login_affects_the_groups_that_need_the_mirror_and_has_its_own_fix() {
        let fix = Some("renew the password".to_owned());
        let rejection = ProbeFailure { reason: "rejected".into(), is_login_rejected: true, fix };
        let views = of_family(failed("legacy", rejection.clone()), "views").unwrap();
        assert!(views.families[0].stopped.is_empty());
        assert_eq!(views.families[0].dependent, ["ranker"]);
        let raised = alarm(&views);
        assert_eq!((raised.kind, &raised.fix), (AlarmKind::LoginRejected, &Fix::from("renew the password")));
        assert!(raised.cause.ends_with("group ranker cannot receive records from legacy"), "{raised}");
        assert_eq!(alarm(&failed("towpath", rejection)).fix, Fix::from("renew the password"));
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
