//! Joins the families that discovery proposes with the families that are linked.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::{Discovery, ServiceStatus};
use towpath_linker::service::Service;
use towpath_plans::discovery::{FindingSeverity, ProposedFamily, plan_file};
use towpath_plans::model::TopicSelector;

use crate::family::Family;

/// All tabs share one snapshot for this long.
const SHARED_FOR: Duration = Duration::from_secs(1);

pub struct Estate {
    /// Without its families, which are in `linked`.
    pub status: ServiceStatus,
    pub linked: Vec<Family>,
    pub unplanned: Vec<Proposed>,
    pub scans: Vec<Arc<Discovery>>,
}

/// A proposed family with topics or groups that no linked plan has.
pub struct Proposed {
    pub scan: Arc<Discovery>,
    index: usize,
    /// Whether a linked plan has some of its topics or groups.
    pub is_partly_planned: bool,
    /// Whether the proposed plan needs no review: it has no blocker, overlaps or replaces no other plan, and only its
    /// cluster can be the source.
    pub can_migrate: bool,
    pub topics: usize,
    pub groups: usize,
}

impl Proposed {
    pub fn family(&self) -> &ProposedFamily {
        &self.scan.proposal.families[self.index]
    }

    pub fn plan(&self) -> String {
        plan_file(&self.scan.inventory, &self.scan.target, self.family())
    }
}

#[derive(Default)]
pub struct LatestEstate(Mutex<Option<(Duration, Arc<Estate>)>>);

impl LatestEstate {
    pub fn get(&self, service: &Service) -> Arc<Estate> {
        let mut latest = self.0.lock();
        match &*latest {
            Some((at, estate)) if service.env().elapsed() < *at + SHARED_FOR => estate.clone(),
            _ => latest.insert((service.env().elapsed(), Arc::new(Estate::of(service)))).1.clone(),
        }
    }
}

impl Estate {
    fn of(service: &Service) -> Estate {
        let mut status = towpath_linker::service::status(service);
        let running = std::mem::take(&mut status.families).into_iter();
        let mut linked: Vec<Family> = running
            .filter_map(|seen| service.family(&seen.family).ok().map(|it| Family::running(seen, &it)))
            .collect();
        let mut others: Vec<String> =
            service.journal().with(|recorded| recorded.families.keys().cloned().collect());
        let names: HashSet<&str> = linked.iter().map(Family::name).collect();
        others.retain(|name| !names.contains(name.as_str()));
        linked.extend(others.iter().filter_map(|name| Family::load(service, name)));
        let scans = scans(service);
        let mut unplanned = Vec::from_iter(scans.iter().flat_map(|scan| unplanned(scan, &linked)));
        // A scan of the target proposes the opposite direction.
        let is_target = |cluster: &str| {
            linked.iter().any(|family| family.plan.target == cluster && !family.is("cancelled"))
        };
        let sources =
            Vec::from_iter(scans.iter().map(|scan| &scan.inventory.cluster).filter(|it| !is_target(it)));
        for proposed in &mut unplanned {
            proposed.can_migrate &= sources == [&proposed.scan.inventory.cluster];
        }
        Estate { status, linked, unplanned, scans }
    }
}

pub fn scans(service: &Service) -> Vec<Arc<Discovery>> {
    service.config().clusters.keys().filter_map(|cluster| service.scans().latest_scan(cluster).ok()).collect()
}

fn unplanned(scan: &Arc<Discovery>, linked: &[Family]) -> Vec<Proposed> {
    let names: HashSet<&str> =
        linked.iter().filter(|family| !family.is("cancelled")).map(Family::name).collect();
    let linked = linked
        .iter()
        .filter(|family| family.status.source.id == scan.inventory.cluster_id && !family.is("cancelled"));
    let (mut topics, mut patterns, mut groups) = (HashSet::new(), Vec::new(), HashSet::new());
    for family in linked {
        groups.extend(family.plan.groups.iter().map(|group| group.name.as_str()));
        for selector in &family.plan.topics {
            match selector {
                TopicSelector::Name(name) => drop(topics.insert(name.as_str())),
                TopicSelector::Pattern(pattern) => patterns.push(pattern),
            }
        }
    }
    let is_mirrored =
        |topic: &str| topics.contains(topic) || patterns.iter().any(|pattern| pattern.matches(topic));
    let proposals = scan.proposal.families.iter().enumerate().map(|(index, family)| {
        let topics = family.topics.iter().filter(|topic| !is_mirrored(topic)).count();
        let groups = family.groups.iter().filter(|group| !groups.contains(group.as_str())).count();
        let is_partly_planned = topics < family.topics.len() || groups < family.groups.len();
        let can_migrate = !is_partly_planned
            && !names.contains(family.name.as_str())
            && family.count(FindingSeverity::Blocker) == 0;
        Proposed { scan: scan.clone(), index, is_partly_planned, can_migrate, topics, groups }
    });
    proposals.filter(|proposed| proposed.topics + proposed.groups > 0).collect()
}
