//! What a switched bootstrap name means for a family: the alarms, and the members that have not followed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use towpath_api::{ClientInstance, MembersLeftBehind, NameSwitch, UnplannedGroups};
use towpath_linker_base::cluster::addresses::{Destination, ObservedAddresses};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Recorded;
use towpath_linker_base::text::named;
use towpath_linker_groups::seats::is_seat_member;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::discovery::printable;
use towpath_plans::topics::is_per_cluster;
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, Side};

use crate::family::Running;
use crate::moves::PolledMembers;

/// Why a plan with translated offsets does not suit a switch of the name.
pub(crate) const KEEPS_POSITION: &str =
    "a running consumer that follows the name keeps its position, so it would skip or repeat records";

impl Running {
    fn addresses(&self) -> Arc<ObservedAddresses> {
        self.reachability.addresses.latest(&self.link.source, &self.link.target)
    }

    /// The alarms about addresses that Towpath itself uses. Printed commands and recovery sheets contain the
    /// service's addresses.
    pub(crate) fn own_address_alarms(&self) -> Vec<Alarm> {
        let (link, observed) = (&self.link, self.addresses());
        let mut alarms = Vec::new();
        for (side, addresses) in [(Side::Source, &observed.source), (Side::Target, &observed.target)] {
            let own = self.cluster_name(side);
            for address in addresses.keys() {
                let other = match observed.last_known.get(address) {
                    Some(Destination::Linked(found)) if *found != side => self.cluster_name(*found),
                    Some(Destination::Other(id)) => id,
                    Some(Destination::Linked(_) | Destination::Unknown(_)) | None => continue,
                };
                let cause = format!(
                    "the service's address for {own}, {address}, now leads to cluster {other}, and so do the commands that Towpath \
                     prints"
                );
                let fix = format!(
                    "set `clusters.{own}.bootstrap` to addresses that stay with {own}, and restart the service"
                );
                alarms.push(Alarm::new(AlarmKind::ServiceAddress, cause, fix).of_cluster(own).named(address));
            }
        }
        let (source, target) = (&link.source.name, &link.target.name);
        for address in &observed.switched_in_broker {
            let cause = format!(
                "the address for {source} in the `sources:` of {target}, {address}, now leads to another cluster"
            );
            let fix = format!("set it to addresses that stay with {source}, and restart the brokers");
            let alarm = Alarm::new(AlarmKind::ServiceAddress, cause, fix);
            alarms.push(alarm.of_cluster(target).named(format!("{address} in sources")));
        }
        alarms
    }

    fn cluster_name(&self, side: Side) -> &String {
        match side {
            Side::Source => &self.link.source.name,
            Side::Target => &self.link.target.name,
        }
    }

    /// `None` if the source has no `client_bootstrap`, and none of its own addresses leads to the target.
    pub(crate) fn name_switch(&self) -> Option<NameSwitch> {
        let observed = self.addresses();
        let (name, leads_to) = match switched_name(&observed) {
            Some(name) => (name, Some(Side::Target)),
            None => {
                let configured = self.reachability.addresses.of_clients(&self.link.source.name);
                if configured.is_empty() {
                    return None;
                }
                let is_on_source =
                    observed.clients.values().any(|it| *it == Destination::Linked(Side::Source));
                (configured.join(","), is_on_source.then_some(Side::Source))
            }
        };
        let mut not_followed = Vec::new();
        for (group, mover) in &self.movers {
            let (Some(side), Some(polled)) = (leads_to, mover.members()) else { continue };
            let members = members_on(side.other(), &polled);
            if !members.is_empty() && !mover.record().state.is_over() {
                not_followed.push(MembersLeftBehind { group: group.clone(), members });
            }
        }
        let obstacles = self.switch_obstacles().iter().map(Alarm::to_string).collect();
        Some(NameSwitch { name, leads_to, obstacles, not_followed })
    }

    /// The bundled broker forwards producers, and has the source's offsets.
    fn switch_obstacles(&self) -> Vec<Alarm> {
        let link = &self.link;
        let (source, target) = (&link.source.name, &link.target.name);
        let mut obstacles = Vec::new();
        if !link.mirror.features.forwards_producers && link.mirror.origin() == Side::Source {
            let cause =
                format!("{target} does not forward producers, so their records would be missing on {source}");
            let fix = Fix::with(FixAction::CutoverProducers.of(link.family()), |command| {
                format!("keep the name on {source} until {command} has run")
            });
            obstacles.push(Alarm::new(AlarmKind::EarlyNameSwitch, cause, fix).named("producers"));
        }
        if !link.mirror.features.keeps_offsets && link.plan.translates_offsets() {
            let cause = format!("{target} has other offsets, and {KEEPS_POSITION}");
            let fix = format!(
                "keep the name on {source}, and redeploy the applications with the address of {target}"
            );
            obstacles.push(Alarm::new(AlarmKind::EarlyNameSwitch, cause, fix).named("offsets"));
        }
        obstacles
    }

    /// The alarms about a name that was switched in spite of an obstacle.
    pub(crate) fn switch_alarms(&self) -> Vec<Alarm> {
        let Some(name) = last_switched_name(&self.addresses()) else { return Vec::new() };
        let mut alarms = self.switch_obstacles();
        for alarm in &mut alarms {
            alarm.cause = format!("{name} leads to the target, but {}", alarm.cause);
        }
        alarms
    }

    /// The alarms about the name that concern the whole source. They do not stop the migration of a family,
    /// whose held groups need their cutover all the more after the switch.
    pub(crate) fn source_switch_alarms(&self) -> Vec<Alarm> {
        let (link, observed) = (&self.link, self.addresses());
        let (source, target) = (&link.source.name, &link.target.name);
        let mut alarms = Vec::new();
        for (address, destination) in &observed.clients {
            let (cause, fix) = match (observed.last_known.get(address), destination) {
                (Some(Destination::Other(id)), _) => (
                    format!("{address} leads to cluster {id}, which is neither {source} nor {target}"),
                    format!("correct the name, or `clusters.{source}.client_bootstrap`"),
                ),
                (_, Destination::Unknown(reason)) if self.outages().is_empty() => (
                    format!("cannot tell which cluster {address} leads to: {reason}"),
                    "make that address reachable from the service's host".to_owned(),
                ),
                _ => continue,
            };
            alarms.push(Alarm::new(AlarmKind::ClientBootstrap, cause, fix).of_cluster(source).named(address));
        }
        let Some(name) = last_switched_name(&observed) else { return alarms };
        let plans = link.journal.with(|recorded| linked_plans(recorded, &link.source.id));
        let mut topics = link.other_topics.unlinked_topics();
        topics.retain(|topic| !is_covered(topic, &plans));
        let groups = groups_outside(&self.survey, &plans).groups.into_iter().map(|it| it.group);
        if let Some(unlinked) = describe(&topics, &Vec::from_iter(groups)) {
            let cause = format!(
                "{name} leads to {target}, but no linked plan has {unlinked}, so their clients may fail or skip records"
            );
            let fix = format!("link plans for them, or point the name at {source} again");
            alarms.push(Alarm::new(AlarmKind::UnlinkedClients, cause, fix).of_cluster(source));
        }
        alarms
    }

    /// After the completion, a client that starts with the name must reach the target.
    pub(crate) async fn check_name_switched(&self) -> Result<(), LinkerError> {
        let (link, addresses) = (&self.link, &self.reachability.addresses);
        let (source, target) = (&link.source.name, &link.target.name);
        if addresses.of_clients(source).is_empty() {
            return Ok(());
        }
        let observed = addresses.check(&link.source, &link.target).await;
        match observed
            .clients
            .iter()
            .find(|(_, destination)| **destination != Destination::Linked(Side::Target))
        {
            None => Ok(()),
            Some((address, _)) => Err(LinkerError::refused(
                format!(
                    "{address} is not known to lead to {target}, so a client that restarts would miss it"
                ),
                format!(
                    "point the name at {target}; if no application uses it any more, remove `clusters.{source}.client_bootstrap`"
                ),
            )),
        }
    }

    /// Without the link, the clients of the name would read stale records, and write records that the source
    /// never gets.
    pub(crate) async fn check_name_not_switched(&self) -> Result<(), LinkerError> {
        let (link, addresses) = (&self.link, &self.reachability.addresses);
        if self.name_switch().is_none() {
            return Ok(());
        }
        let observed = addresses.check(&link.source, &link.target).await;
        if let Some(name) = switched_name(&observed) {
            return Err(LinkerError::refused(
                format!("{name} leads to {}, whose clients need the link", link.target.name),
                format!(
                    "point the name at {} again, and wait until its clients have followed",
                    link.source.name
                ),
            ));
        }
        for (address, destination) in &observed.clients {
            if let Destination::Unknown(reason) = destination {
                return Err(LinkerError::refused(
                    format!(
                        "{address} may lead to {}, whose clients would need the link: {reason}",
                        link.target.name
                    ),
                    format!(
                        "make that address reachable from the service's host, or remove `clusters.{}.client_bootstrap`",
                        link.source.name
                    ),
                ));
            }
        }
        Ok(())
    }
}

/// An address of the source that leads to the target. Applications often share the service's own address.
fn switched_name(observed: &ObservedAddresses) -> Option<String> {
    let mut addresses = observed.clients.iter().chain(&observed.source);
    addresses.find(|(_, it)| **it == Destination::Linked(Side::Target)).map(|(address, _)| address.clone())
}

/// As [`switched_name`], for alarms: an address that cannot be reached still counts.
fn last_switched_name(observed: &ObservedAddresses) -> Option<String> {
    let mut addresses = observed.clients.keys().chain(observed.source.keys());
    addresses
        .find(|address| observed.last_known.get(*address) == Some(&Destination::Linked(Side::Target)))
        .cloned()
}

/// The members that connect to this side, whichever side coordinates their group.
fn members_on(side: Side, polled: &PolledMembers) -> Vec<ClientInstance> {
    let instance = |client_id: &str, host: &str, instance_id: &Option<String>| ClientInstance {
        client_id: client_id.to_owned(),
        host: host.trim_start_matches('/').to_owned(),
        instance_id: instance_id.clone(),
    };
    let through_target = || polled.target.iter().chain(&polled.forwarded);
    let mut members: Vec<ClientInstance> = match side {
        Side::Source => (polled.source.live.iter())
            .filter(|it| !is_seat_member(it) && through_target().all(|other| other.member_id != it.member_id))
            .map(|it| instance(&it.client_id, &it.client_host, &it.instance_id))
            .collect(),
        Side::Target => {
            through_target().map(|it| instance(&it.client_id, &it.client_host, &it.instance_id)).collect()
        }
    };
    members.sort();
    members
}

/// The plans of a source's linked and completed families.
pub(crate) fn linked_plans(recorded: &Recorded, source_cluster_id: &str) -> Vec<Plan> {
    let families = recorded.families.values().filter(|it| it.link.state != LinkState::Cancelled);
    let linked = families.map(|it| &it.linked).filter(|it| it.source_cluster_id == source_cluster_id);
    linked.map(|it| it.plan.clone()).collect()
}

pub(crate) fn is_covered(topic: &str, plans: &[Plan]) -> bool {
    plans.iter().any(|plan| plan.mirrors(topic) || plan.ignored_topics.iter().any(|it| it == topic))
}

/// The consumer groups of the source that none of the plans moves.
pub(crate) fn groups_outside(survey: &GroupSurvey, plans: &[Plan]) -> UnplannedGroups {
    let mut planned = BTreeSet::new();
    for plan in plans {
        planned.extend(plan.groups.iter().map(|group| group.name.clone()).chain(plan.connector_groups()));
    }
    survey.unplanned(&planned, |topic| !is_per_cluster(topic, |_| false), Duration::ZERO)
}

/// For example `the topics a, b and the groups c`; `None` if there is neither.
pub(crate) fn describe(topics: &[String], groups: &[String]) -> Option<String> {
    let mut parts = Vec::new();
    for (kind, names) in [("topic", topics), ("group", groups)] {
        let plural = if names.len() == 1 { "" } else { "s" };
        if !names.is_empty() {
            let names = named(&Vec::from_iter(names.iter().map(String::as_str)));
            parts.push(format!("the {kind}{plural} {}", printable(&names)));
        }
    }
    (!parts.is_empty()).then(|| parts.join(" and "))
}
