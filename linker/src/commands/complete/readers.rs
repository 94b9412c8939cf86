//! The consumers that `complete` would leave behind although no group shows them. Only the source's ACLs name
//! them, or the offset syncs of MirrorMaker 2.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::{Activity, UnplannedGroups};
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::acls::{EVERYBODY, group_principals, readers, worker_principals};
use towpath_plans::gates::{Risk, quoted};
use towpath_plans::transition::HoldKind;

use super::checks::{Checks, Findings};
use super::omitted::only_on_source;
use crate::family::unplanned::planned_groups;
use crate::link::mirror_maker::{destinations_of, hidden_flows};

impl Checks<'_> {
    /// All planned groups must have moved, because the fixes deny fetches.
    pub(super) async fn readers(
        &self,
        unplanned: &UnplannedGroups,
        found: &mut Findings,
    ) -> Result<(), LinkerError> {
        let link = &self.running.link;
        let (source, bootstrap) = (&link.source.name, link.source.config.bootstrap.join(","));
        found.notes.extend(hidden_flows(&link.source).await);
        for alias in destinations_of(link, &link.mirror.topics()).await? {
            let reader = format!("mm2:{alias}");
            if self.request.allows_for(Risk::Reader, &reader) {
                found.notes.push(format!(
                    "MirrorMaker 2 receives no more records of this family from {source} for {alias}"
                ));
            } else {
                found.add_overridable(
                    Risk::Reader.of(&reader),
                    format!("MirrorMaker 2 may copy these topics from {source} to {alias}, which would receive no more records"),
                    |option| format!("replace that replication flow with one from the target, then pass {option}"),
                );
            }
        }
        let listing = Listing::of(&link.source.client)
            .await
            .map_err(LinkerError::cluster(Side::Source, "list ACLs"))?;
        let Listing::Acls(acls) = listing else {
            found
                .notes
                .push(format!("consumers without a group were not checked, because {source} shows no ACLs"));
            return Ok(());
        };
        let mut own = vec![principal(&link.source.config)];
        own.extend(self.running.producers.forwarder().await);
        let reported = link.mirror.worker_pool().reported_principals(&link.source.id);
        own.extend(worker_principals(&acls, &reported));
        let mut topics_of: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for topic in link.mirror.topics() {
            for reader in readers(&acls, &topic).into_iter().filter(|it| !own.contains(it)) {
                topics_of.entry(reader).or_default().push(topic.clone());
            }
        }
        let (mut groups, jobs) = link.journal.with(|recorded| {
            let planned = planned_groups(&link.plan, &link.source.id, recorded, &[]);
            let families =
                recorded.families.values().filter(|it| it.linked.source_cluster_id == link.source.id);
            let records = families.flat_map(|family| family.groups.values());
            let jobs =
                records.filter(|it| planned.contains(&it.group) && it.hold_kind() == Some(HoldKind::Watch));
            let jobs: BTreeSet<String> = jobs.map(|it| it.group.clone()).collect();
            (planned, jobs)
        });
        // An unplanned group is an obstacle of its own.
        groups.extend(unplanned.groups.iter().map(|it| it.group.clone()));
        let (of_groups, of_jobs) = (group_principals(&acls, &groups), group_principals(&acls, &jobs));
        let unmoved: BTreeSet<String> = unplanned
            .groups
            .iter()
            .filter(|it| it.activity != Activity::Idle)
            .map(|it| it.group.clone())
            .collect();
        let of_unmoved = group_principals(&acls, &unmoved);
        let mut remaining = Vec::new();
        let omitted = only_on_source(link);
        for (reader, topics) in topics_of {
            let shortened =
                Vec::from_iter(topics.iter().filter(|topic| omitted.contains_key(*topic)).cloned());
            if !shortened.is_empty() && (reader == EVERYBODY || !of_groups.contains(&reader)) {
                found.notes.push(format!(
                    "{reader} may read {} without a group, and might need the records before the plan's start",
                    shortened.join(", ")
                ));
            }
            let options: String = topics.iter().map(|topic| format!(" --topic {}", quoted(topic))).collect();
            let deny = format!(
                "kafka-acls.sh --bootstrap-server {bootstrap} --command-config PROPERTIES --add \
                 --deny-principal {} --operation Read{options}",
                quoted(&reader)
            );
            let may_read = format!("{reader} may read {} on {source}", topics.join(", "));
            if reader == EVERYBODY || self.request.allows_for(Risk::Reader, &reader) {
                remaining.push(reader);
            } else if !of_groups.contains(&reader) {
                found.add_overridable(
                    Risk::Reader.of(&reader),
                    format!("{may_read}, but belongs to no known group: a consumer without a group would receive no more records"),
                    |option| format!("have its owner move it to the target, then run {deny}; or pass {option}"),
                );
            } else if of_jobs.contains(&reader) && !of_unmoved.contains(&reader) {
                found.notes.push(format!(
                    "warning: {may_read}, and its group uses assign(), so an old deployment would raise an alarm, but not be \
                     stopped; fix: {deny}"
                ));
            } else {
                remaining.push(reader);
            }
        }
        if !remaining.is_empty() {
            found.notes.push(format!(
                "ACLs still allow fetches without a group on {source} for {}",
                remaining.join(", ")
            ));
        }
        Ok(())
    }
}
