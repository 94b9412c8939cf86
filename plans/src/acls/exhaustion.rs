//! Runs the link's ACL decisions through every sequence of up to four changes and moves, against a model of two
//! clusters. After each step, the service is down, compares once or twice, or crashes within its writes and restarts.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use super::Operation::{All, Describe, Read, Write};
use super::changes::FamilyAcls;
use super::{Acl, AclComparison, AclRequest, AgreedAcls, Operation, ResourceType, Revocations, Situation};
use crate::Side;
use crate::transition::ProducersState;

const LINK: &str = "User:towpath";
const HOST: &str = "10.0.0.7";

/// A set of the indexes of [`Model::acls`], or of the accesses that [`effect`] numbers.
type Bits = u32;

fn allow(user: &str, operation: Operation) -> Acl {
    Acl::allowing(&format!("User:{user}"), operation, (ResourceType::Topic, "views"))
}

fn deny(user: &str, operation: Operation) -> Acl {
    Acl { allows: false, ..allow(user, operation) }
}

/// The accesses that an ACL of the topic matches. This shares no code with the rule.
fn effect(acl: &Acl) -> Bits {
    let mut accesses = 0;
    for principal in ["User:shop", "User:eve", "User:other"] {
        for host in [HOST, "10.0.0.8"] {
            for operation in [Read, Write, Describe] {
                let is_matched = [principal, "User:*"].contains(&acl.principal.as_str())
                    && [host, "*"].contains(&acl.host.as_str())
                    && ([operation, All].contains(&acl.operation) || (acl.allows && operation == Describe));
                accesses = accesses << 1 | Bits::from(is_matched);
            }
        }
    }
    accesses
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// Adds or removes the ACL with this index.
    Toggle(Side, usize),
    /// A cutover or a rollback.
    MoveGroup,
    MoveProducers,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Clusters {
    source: Bits,
    target: Bits,
    ever_allowed: Bits,
    has_group_moved: bool,
    /// `None` before the first producer cutover.
    have_producers_moved: Option<bool>,
}

#[derive(Clone, Default)]
struct World {
    clusters: Clusters,
    agreed: AgreedAcls,
    revocations: Revocations,
    history: Vec<Step>,
}

#[derive(Default)]
struct Model {
    /// Each ACL with its [`effect`].
    acls: Vec<(Acl, Bits)>,
    link_principal: Option<String>,
    omits_rule: bool,
    violations: Vec<Vec<Step>>,
}

impl Model {
    /// The source begins with the first of `acls`, and the target with none.
    fn explore(mut self, acls: &[Acl], steps_max: usize) -> Vec<Vec<Step>> {
        self.acls = acls.iter().map(|acl| (acl.clone(), effect(acl))).collect();
        let mut steps = vec![Step::MoveGroup, Step::MoveProducers];
        for side in [Side::Source, Side::Target] {
            steps.extend((0..acls.len()).map(|index| Step::Toggle(side, index)));
        }
        let clusters = Clusters { source: 1, ever_allowed: self.allowed(1), ..Clusters::default() };
        let mut worlds = self.run_service(World { clusters, ..World::default() });
        let mut expanded = HashSet::new();
        let mut compared = HashSet::new();
        for _ in 0..steps_max {
            for world in std::mem::take(&mut worlds) {
                let pending = Vec::from_iter(world.revocations.0.keys());
                let memory = serde_json::to_string(&(&world.agreed, pending)).unwrap();
                if !expanded.insert((world.clusters, memory.clone())) {
                    continue;
                }
                for &step in &steps {
                    let clusters = self.after(step, world.clusters);
                    if compared.insert((clusters, memory.clone())) {
                        let mut next = World { clusters, ..world.clone() };
                        next.history.push(step);
                        worlds.extend(
                            self.run_service(next).into_iter().filter(|next| next.history.len() < steps_max),
                        );
                    }
                }
            }
        }
        self.violations
    }

    fn after(&self, step: Step, mut clusters: Clusters) -> Clusters {
        match step {
            Step::Toggle(Side::Source, index) => clusters.source ^= 1 << index,
            Step::Toggle(Side::Target, index) => clusters.target ^= 1 << index,
            Step::MoveGroup => clusters.has_group_moved ^= true,
            Step::MoveProducers => {
                clusters.have_producers_moved = Some(clusters.have_producers_moved != Some(true))
            }
        }
        clusters.ever_allowed |= self.allowed(clusters.source);
        clusters
    }

    /// Every state that the next step can find. A removal needs two comparisons.
    fn run_service(&mut self, mut world: World) -> Vec<World> {
        let mut worlds = vec![world.clone()];
        for _ in 0..2 {
            for written in self.compare(&mut world) {
                let before = world.clusters.target;
                // Every subset of a request can be the last that takes effect.
                let mut part = written;
                while part != 0 {
                    let clusters = Clusters { target: before ^ part, ..world.clusters };
                    if self.widens(before, clusters) {
                        self.violations.push(world.history.clone());
                    }
                    worlds.push(World { clusters, revocations: Revocations::default(), ..world.clone() });
                    part = (part - 1) & written;
                }
                world.clusters.target ^= written;
            }
            worlds.push(world.clone());
        }
        worlds
    }

    /// The ACLs that each request adds or removes.
    fn compare(&mut self, world: &mut World) -> Vec<Bits> {
        let Clusters { source, target, has_group_moved, have_producers_moved, .. } = world.clusters;
        let producers = have_producers_moved
            .map(|moved| if moved { ProducersState::AtTarget } else { ProducersState::AtSource });
        let situation = Situation {
            phase: Situation::phase_of(producers, has_group_moved, true),
            moved_groups: BTreeSet::new(),
            have_producers_moved: have_producers_moved == Some(true),
            source_bootstrap: String::new(),
            target_bootstrap: String::new(),
            target_ignores_subnets: false,
            filling_topics: BTreeSet::new(),
        };
        let listing = |set| Vec::from_iter(self.members(set).map(|(acl, _)| acl.clone()));
        let comparison = AclComparison {
            at_source: &[listing(source), vec![allow("towpath", All)]].concat(),
            at_target: &listing(target),
            topics: &["views".to_owned()],
            groups: &[],
            situation: &situation,
            service: &[LINK.to_owned()],
            link_principal: self.link_principal.clone(),
        };
        let delay = Duration::from_secs(1);
        let now = world.revocations.0.values().max().map_or(Duration::ZERO, |since| *since + delay);
        let confirm = |removed: &mut Vec<Acl>| world.revocations.retain_confirmed(removed, now, delay);
        if self.omits_rule {
            let wanted = comparison.wanted(&FamilyAcls::of(&comparison), &mut world.agreed, confirm);
            let (grants, denials): (Vec<_>, Vec<_>) =
                wanted.added_acls.into_iter().partition(|acl| acl.allows);
            return vec![self.set_of(&denials), self.set_of(&grants), self.set_of(&wanted.removed_acls)];
        }
        let writes = comparison.decide(&mut world.agreed, confirm).writes;
        Vec::from(writes.requests().map(|request| match request {
            AclRequest::Create(acls) => self.set_of(acls) & !target,
            AclRequest::Delete(acls) => self.set_of(acls),
        }))
    }

    /// The source denies by default. The target may do so too, or may have `allow.everyone.if.no.acl.found`.
    fn widens(&self, before: Bits, after: Clusters) -> bool {
        let by_copies = self.allowed(after.target & !before);
        let gained = self.allowed(after.target) & (by_copies | !self.allowed(before));
        after.target == 0 || gained & !after.ever_allowed != 0
    }

    fn allowed(&self, set: Bits) -> Bits {
        let matched = |allows| {
            self.members(set).filter(|(acl, _)| acl.allows == allows).fold(0, |all, (_, effect)| all | effect)
        };
        matched(true) & !matched(false)
    }

    fn members(&self, set: Bits) -> impl Iterator<Item = &(Acl, Bits)> {
        self.acls
            .iter()
            .enumerate()
            .filter(move |(index, _)| set & (1 << index) != 0)
            .map(|(_, member)| member)
    }

    fn set_of(&mut self, acls: &[Acl]) -> Bits {
        let mut set = 0;
        for acl in acls {
            let index = self.acls.iter().position(|(known, _)| known == acl).unwrap_or(self.acls.len());
            if index == self.acls.len() {
                self.acls.push((acl.clone(), effect(acl)));
            }
            set |= 1 << index;
        }
        set
    }
}

/// The fast tier and CI omit the fourth step, which takes most of the time.
fn steps_max() -> usize {
    if std::env::var_os("TOWPATH_TEST_FEW_SEEDS").is_some() { 3 } else { 4 }
}

fn writers() -> [Acl; 5] {
    [allow("shop", Write), allow("*", Write), deny("eve", Write), deny("shop", Write), deny("*", All)]
}

#[test]
fn no_sequence_of_grants_denials_and_moves_widens_access() {
    let model = Model { link_principal: Some(LINK.to_owned()), ..Model::default() };
    assert_eq!(model.explore(&writers(), steps_max()).first(), None);
}

#[test]
fn no_sequence_with_patterns_hosts_and_implied_operations_widens_access() {
    let acls = [
        deny("eve", Describe),
        Acl { name: "vi".into(), is_prefix: true, ..allow("eve", Read) },
        Acl { host: HOST.into(), ..allow("*", All) },
        Acl { name: "*".into(), ..deny("eve", All) },
        Acl { host: HOST.into(), ..deny("*", Read) },
    ];
    assert_eq!(Model::default().explore(&acls, steps_max()).first(), None);
}

#[test]
fn without_the_rule_a_grant_is_copied_without_its_denial_and_a_topic_loses_its_last_acl() {
    let violations = Model { omits_rule: true, ..Model::default() }.explore(&writers(), 3);
    let on_source = |index| Step::Toggle(Side::Source, index);
    assert!(violations.contains(&vec![Step::MoveProducers, on_source(2), on_source(1)]));
    assert!(violations.contains(&vec![on_source(0)]));
}
