//! Checks a plan against the service configuration, the other plans and both clusters, before anything is
//! changed.

mod capacity;
pub(crate) mod completed;
mod group_ids;
mod late_topics;
mod listings;
mod planned_groups;
mod readiness;
mod redeploy;
mod rest;
pub(crate) mod start;
mod topic_owners;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use object_store::ObjectStore;
use towpath_api::{PlanText, Request, UnplannedGroups};
use towpath_env::Env;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_linker_base::cluster::limits::{format_limit, limits};
use towpath_linker_base::cluster::shared_query::Sharing;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_linker_base::state::Linked;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_groups::lost_marker::without_marker;
use towpath_linker_groups::survey::Denied;
use towpath_linker_mirror::maps::Maps;
use towpath_linker_mirror::workers::Workers;
use towpath_plans::gates::{Condition, Resource, Risk, Stage, rights};
use towpath_plans::model::{Offsets, PlanFile, Problem, Security, TopicSelector, check_plans, near_miss};
use towpath_plans::start::{Omitted, Start};
use towpath_plans::transition::{GroupState, LinkState, ProducersState};
use towpath_plans::{Plan, PlanError, Side};
use towpath_wire::client::ClusterMetadata;
use towpath_wire::client::admin::{describe_groups, describe_topic_configs, list_groups, offset_fetch_all};
use towpath_wire::private::{FamilyTerm, PARTITIONS_MAX};

use self::group_ids::taken_group_ids;
use self::start::StartCheck;
use crate::claims::next_term;
use crate::family::Families;
use crate::family::name_switch::KEEPS_POSITION;
use crate::family::unplanned::{self, planned_groups, unplanned_groups};
use crate::handles::Handles;
use crate::link::access::admission::{Admission, usage};
use crate::link::access::exposure::ExposureCheck;
use crate::link::access::permissions::{
    CheckedPermission, PermissionCheck, describe_missing, lacking, principal,
};
use crate::link::access::sync::{Compared, Sides, groups_and_sinks, is_on_source, password_alarm};
use crate::link::configs::durability::observe_bundled_target;
use crate::link::mirror_maker::{RecentMirrorMakers, hidden_flows, is_mirrored_to};
use crate::link::offsets::forecast::{Forecast, can_fill};
use crate::link::other_topics::Listings;
use crate::link::restart::lost_store::LostCutover;
use crate::link::start::StartResolver;
use crate::link::topics::adopt::{Content, content, is_replaceable};
use crate::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_STATE, WRITTEN_BACK};
use crate::surveys::Surveys;

/// A plan that may be linked, and the connections to its clusters.
pub struct Checked {
    /// The plan, with the line and column of its items.
    pub file: PlanFile,
    pub source: Cluster,
    pub target: Cluster,
    pub listings: Listings,
    /// The topics that it mirrors now.
    pub topics: Vec<String>,
    /// Permissions that the clusters do not grant. Without some of them topics are not mirrored; others are
    /// needed to move groups.
    pub missing: Vec<CheckedPermission>,
    /// The ACLs and users that the target still lacks, if the plan says `security: copy`.
    pub access: Option<Compared>,
    /// Whether the target would accept the applications after the link.
    pub admission: Admission,
    /// Present if the target would expose topics that are not mirrored yet. It blocks the link unless it is accepted.
    pub exposure: Option<LinkerError>,
    /// Groups that consume the plan's topics on the source and that no plan moves.
    pub unplanned: UnplannedGroups,
    /// The term under which this service would own the family.
    pub term: FamilyTerm,
    /// The records before the plan's `start`.
    pub omitted: Omitted,
    /// See [`Linked::written_back`].
    pub written_back: Vec<String>,
    /// Problems that do not prevent the link.
    pub warnings: Vec<String>,
}

impl Checked {
    /// The result of a `link` or `migrate` that must not activate the plan.
    pub(crate) fn blocked(&self, request: &Request) -> Option<CommandResult> {
        if request.allows(Risk::OpenTarget) {
            return None;
        }
        self.exposure.as_ref().map(CommandResult::blocked)
    }
}

/// Both clusters with their topics, which a check lists once.
#[derive(Clone, Copy)]
struct ListedClusters<'a> {
    source: &'a Cluster,
    on_source: &'a ClusterMetadata,
    target: &'a Cluster,
    on_target: &'a ClusterMetadata,
}

/// The plan's topics that the target already has.
#[derive(Default)]
struct ExistingTopics {
    /// A warning for each empty topic that the link adopts.
    adoptions: Vec<String>,
    /// See [`Linked::written_back`].
    written_back: Vec<String>,
}

/// Replaces a denial by all permissions that the link lacks, with the commands that grant them.
fn with_grants(error: LinkerError, missing: &[CheckedPermission]) -> LinkerError {
    match describe_missing(missing.iter().filter(|permission| permission.stops_link())) {
        Some((what, grants)) if error.is_missing_right() => LinkerError::refused(what, grants),
        _ => error,
    }
}

/// Checks plans before they are linked. It changes nothing.
pub(crate) struct PlanChecker {
    pub(crate) config: Arc<ServiceConfig>,
    pub(crate) env: Env,
    store: Arc<dyn ObjectStore>,
    journal: Journal,
    pub(crate) families: Families,
    surveys: Arc<Surveys>,
    workers: Workers,
    mirror_makers: RecentMirrorMakers,
}

impl PlanChecker {
    pub(crate) fn new(shared: &Handles, surveys: Arc<Surveys>, workers: Workers) -> Arc<PlanChecker> {
        Arc::new(PlanChecker {
            config: shared.config.clone(),
            env: shared.env.clone(),
            store: shared.store.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            surveys,
            workers,
            mirror_makers: RecentMirrorMakers::default(),
        })
    }

    /// As `Service::check`. The groups of the plans `announced` count as planned, because the same command
    /// links those plans.
    pub async fn check_among(
        &self,
        file: &str,
        yaml: &str,
        beside: &[PlanText],
        announced: &[PlanText],
    ) -> Result<Checked, LinkerError> {
        let mut file = PlanFile::read(file, yaml).map_err(LinkerError::Plan)?;
        let have_producers_moved = self.journal.with(|recorded| {
            let active = recorded.families.get(&file.plan.family).filter(|record| !record.is_over());
            let Some(active) = active else { return false };
            file.continue_offsets_of(&active.linked.plan);
            active.producers.as_ref().is_some_and(|moved| moved.state != ProducersState::AtSource)
        });
        // Problems of one of them are reported when it is checked itself.
        let [beside, announced]: [Vec<PlanFile>; 2] = [beside, announced].map(|plans| {
            plans.iter().filter_map(|plan| PlanFile::read(&plan.file, &plan.yaml).ok()).collect()
        });
        self.check_clusters(&file)?;
        all(self.check_probes(&file))?;
        let travelling = Box::pin(self.check_registries_and_connect(&file)).await?;
        let plan = &file.plan;
        let (source, target) =
            tokio::try_join!(self.reach(&plan.source, Side::Source), self.reach(&plan.target, Side::Target))?;
        if source.id == target.id {
            let message = format!("{} and {} are the same cluster ({})", plan.source, plan.target, source.id);
            return Err(one(file.problem_at(
                "target",
                message,
                "configure the bootstrap address of the target cluster",
            )));
        }
        all(Box::pin(self.check_regions(&file, &source, &target)).await?)?;
        let listings = listings::for_plan(plan, &source, &target, &self.surveys.topics).boxed().await?;
        let (on_source, on_target) = (&listings.source.metadata, &listings.target.metadata);
        let topics = self.check_topics(&file, &source, on_source).await?;
        let listed = ListedClusters { source: &source, on_source, target: &target, on_target };
        all(self.journal.with(|recorded| completed::completed_parts(recorded, &file, &topics, listed)))?;
        self.check_other_plans(&file, &beside, on_source)?;
        let replication_warnings =
            self.check_mirror_makers(&file, &beside, listed, &listings).boxed().await?;
        all(self.journal.with(|recorded| {
            self::planned_groups::conflicts(
                recorded,
                &file,
                &beside,
                [source.id.as_str(), target.id.as_str()],
            )
        }))?;
        let features = TargetFeatures::of(&target.client).await?;
        all(self.journal.with(|recorded| late_topics::problems(recorded, &file, &topics, features)))?;
        if plan.offsets == Offsets::Identical && !features.keeps_offsets && !can_fill(&target.client) {
            let message = format!(
                "{} lacks transactions or DeleteRecords, which filling and padding need",
                plan.target
            );
            let fix = "if no application stores offsets outside Kafka, set `offsets: translated`";
            return Err(one(file.problem_at("target", message, fix)));
        }
        let has_name = self.config.clusters.get(&plan.source).is_some_and(|it| it.client_bootstrap.is_some());
        if has_name && plan.translates_offsets() && !features.keeps_offsets {
            let message = format!(
                "{} has a `client_bootstrap`, but {} would have other offsets, and {KEEPS_POSITION}",
                plan.source, plan.target
            );
            let fix = "set `offsets: identical` for all topics; or remove `client_bootstrap`, and redeploy the applications";
            return Err(one(file.problem_at("target", message, fix)));
        }
        let selected = topics.iter().cloned().collect();
        let permissions = PermissionCheck {
            plan,
            topics: selected,
            source: &source.client,
            target: &target.client,
            features,
        };
        let mut missing = permissions.missing_for_link().await?;
        let existing = self.check_target(&file, listed, features, &topics).await;
        let ExistingTopics { adoptions, written_back } =
            existing.map_err(|error| with_grants(error, &missing))?;
        let mut without_commits = self.check_groups(&file, &beside, &source, &target).await?;
        all(Box::pin(self.check_redeploys(&file, &source, &target, features)).await?)?;
        all(taken_group_ids(&file, &self.journal, &source, &target, features).boxed().await)?;
        let access = self.check_access(&file, &source, &target, &topics).await?;
        if let Some(access) =
            access.as_ref().filter(|access| access.missing.is_empty() && access.new_users.is_empty())
        {
            // Quotas need only the optional permission.
            missing.retain(|CheckedPermission { right, .. }| {
                right.condition != Condition::AccessDiffers
                    || (right.stage == Stage::Optional && !access.quotas.is_empty())
            });
        }
        let admission = match &access {
            Some(access) => access.admission.clone(),
            None => {
                let usage = usage(plan, topics.clone(), &self.journal);
                Admission::observe(
                    &source,
                    &target,
                    &usage,
                    &self.workers,
                    &self.surveys.accounts,
                    Sharing::default(),
                )
                .await
                .unwrap_or_else(|error| (&error).into())
            }
        };
        let exposure = self.check_exposure(plan, &source, &target, &topics).boxed().await?;
        let (term, takeover) = match Box::pin(next_term(&self.journal, &plan.family, &source, &target)).await
        {
            // The missing permission is reported with the others, and the family cannot start without its
            // claim.
            Err(LinkerError::Answer { .. }) if missing.iter().any(CheckedPermission::stops_link) => {
                (FamilyTerm { generation: 0, id: self.env.uuid() }, None)
            }
            checked => checked?,
        };
        let unplanned = self.check_unplanned(plan, &announced, &source).await;
        let survey = self.surveys.of(&source.name);
        without_commits.retain(|group| survey.unsupported(group).is_none());
        let mut warnings = absent_groups(&source, &without_commits).await;
        warnings.extend(plan.groups.iter().filter_map(|group| survey.unsupported(&group.name)));
        warnings.extend(unplanned::warnings(&unplanned, &source.name));
        let without_password = access.as_ref().and_then(|access| password_alarm(&access.seen, &target.name));
        warnings.extend(without_password.map(|alarm| alarm.to_string()));
        if access.as_ref().is_none_or(|access| access.seen.without_password.is_empty()) {
            warnings.extend(admission.obstacle.iter().map(|it| format!("{}; fix: {}", it.reason, it.fix)));
        }
        warnings.extend(access.iter().filter_map(|access| access.seen.quota_problem.clone()));
        warnings.extend(replication_warnings);
        warnings.extend(hidden_flows(&source).await);
        warnings.extend(source.rebalance_delay().await);
        let mut limits = limits(&source.client).await;
        limits.extend(format_limit(&source.client, &topics).await);
        warnings.extend(
            limits.iter().map(|limit| format!("{}; fix: {}", limit.message(&source.name), limit.fix)),
        );
        let stored_name = self.stored_name(plan, listed);
        let start = StartCheck {
            resolver: StartResolver {
                plan,
                source: &source.client,
                on_source,
                survey: &survey,
                now_ms: self.env.now_ms(),
            },
            config: &self.config,
            topics: &topics,
            target: &target,
            on_target,
            features,
            store: &self.store,
            stored_name: &stored_name,
            before: self.journal.with(|recorded| recorded.families.get(&plan.family).cloned()),
        };
        let omitted =
            start.omitted(&mut warnings).boxed().await.map_err(|error| with_grants(error, &missing))?;
        if !features.keeps_offsets && plan.offsets == Offsets::Identical {
            let maps = Maps::read(self.store.clone(), &stored_name, &self.env).await?;
            let forecast = Forecast {
                file: &file,
                have_producers_moved,
                topics: &topics,
                source: &source.client,
                on_source,
                target: &target.client,
                maps: &maps,
                omitted: &omitted,
            };
            match forecast.check().boxed().await {
                Ok(found) => warnings.extend(found),
                // The missing permission is reported with the others, and the filling checks each topic again.
                Err(LinkerError::Cluster { .. }) if missing.iter().any(CheckedPermission::stops_link) => {}
                Err(error) => return Err(error),
            }
        }
        if !missing.iter().any(CheckedPermission::stops_link) {
            warnings.extend(capacity::warnings(plan, listed).boxed().await);
        }
        if !features.relies_on_replicas
            && let Ok(observed) =
                observe_bundled_target(&source.client, on_source, &target.client, &topics).boxed().await
        {
            warnings.extend(observed.disk.map(|disk| {
                format!("the gate durability will block the producers, because the source has replicas, but {}; fix: {}", disk.cause(), disk.fix())
            }));
        }
        warnings.extend(travelling);
        warnings.extend(adoptions);
        warnings.extend(takeover);
        if !features.has_mirror_topics {
            warnings.extend(topic_owners::denied_claims(&target).boxed().await);
        }
        if let Some(lost) = LostCutover::find(plan, &written_back, &source, &target).boxed().await? {
            warnings.push(lost.warning());
        }
        warnings.extend(missing.iter().map(|checked| checked.alarm().to_string()));
        Ok(Checked {
            file,
            source,
            target,
            listings,
            topics,
            missing,
            access,
            admission,
            exposure,
            unplanned,
            term,
            omitted,
            written_back,
            warnings,
        })
    }

    fn stored_name(&self, plan: &Plan, listed: ListedClusters<'_>) -> String {
        self.journal.with(|it| it.stored_name_between(&plan.family, &listed.source.id, &listed.target.id))
    }

    async fn check_unplanned(&self, plan: &Plan, beside: &[PlanFile], source: &Cluster) -> UnplannedGroups {
        let survey = self.surveys.of(&source.name);
        if plan.start == Start::Needed {
            // The survey decides which records are omitted.
            survey.refresh(source, Denied::Retry).await;
        } else {
            survey.refresh_for_warnings(source).boxed().await;
        }
        let planned = self.journal.with(|recorded| planned_groups(plan, &source.id, recorded, beside));
        unplanned_groups(&survey, plan, &planned)
    }

    /// Returns warnings about the flows that may duplicate records.
    async fn check_mirror_makers(
        &self,
        file: &PlanFile,
        beside: &[PlanFile],
        listed: ListedClusters<'_>,
        listings: &Listings,
    ) -> Result<Vec<String>, LinkerError> {
        let ListedClusters { source, target, .. } = listed;
        let flows = self.mirror_makers.observe(source, target, listings).await;
        let is_mirrored = |topic: &str| {
            beside.iter().chain([file]).any(|it| it.plan.target == file.plan.target && it.plan.mirrors(topic))
                || self.journal.with(|recorded| is_mirrored_to(target, topic, recorded))
        };
        let problems = flows.duplicating(&file.plan, is_mirrored).into_iter();
        all(problems.map(|alarm| file.problem_at("topics", alarm.cause, alarm.fix.text)).collect())?;
        Ok(flows.suspected(&file.plan, is_mirrored).iter().map(ToString::to_string).collect())
    }

    /// Connects to a cluster. Retries for a while, because the cluster may be starting.
    async fn reach(&self, name: &str, side: Side) -> Result<Cluster, LinkerError> {
        retry(&self.env, RetryPolicy::within(REACH_MAX), || async {
            Cluster::connect(&self.config, name, side, &self.env).await.map_err(|error| {
                if error.is_unreachable() { Failure::Transient(error) } else { Failure::Permanent(error) }
            })
        })
        .await
    }

    fn check_clusters(&self, file: &PlanFile) -> Result<(), LinkerError> {
        let known = || self.config.clusters.keys().cloned().collect::<Vec<_>>().join(", ");
        let mut problems = Vec::new();
        for (path, name) in [("source", &file.plan.source), ("target", &file.plan.target)] {
            if !self.config.clusters.contains_key(name) {
                let message = format!("the service configuration has no cluster {name}");
                let fix = format!("add it under `clusters:`, or use one of: {}", known());
                problems.push(file.problem_at(path, message, fix));
            }
        }
        all(problems)
    }

    async fn check_topics(
        &self,
        file: &PlanFile,
        cluster: &Cluster,
        source: &ClusterMetadata,
    ) -> Result<Vec<String>, LinkerError> {
        let (who, rights) = (principal(&cluster.config), rights(&file.plan, false));
        let grant = |selector: &TopicSelector| {
            let right = rights.iter().find(|right| right.is_for(selector));
            right.map(|right| right.grant(&cluster.config.bootstrap.join(","), &who)).unwrap_or_default()
        };
        let hidden = hidden(&file.plan, cluster, source).await?;
        let mut problems = Vec::new();
        let mut topics = BTreeSet::new();
        for selector in &file.plan.topics {
            let found: Vec<&String> = selector
                .select(&source.topics)
                .filter(|(_, topic)| !topic.internal)
                .map(|(name, _)| name)
                .collect();
            // A stateless topology has no internal topics.
            if found.is_empty() && !file.plan.is_implied(selector) {
                let (message, fix) = match selector {
                    TopicSelector::Name(name) if source.topics.contains_key(name) => (
                        format!("the source marks {name} as an internal topic"),
                        "remove it from the plan".to_owned(),
                    ),
                    TopicSelector::Name(name) if hidden.contains(name) => (
                        format!(
                            "{who} is not authorized to describe topic {name} on the source, so its existence is \
                             unknown"
                        ),
                        grant(selector),
                    ),
                    TopicSelector::Name(name) => {
                        let known: Vec<&str> = source.topics.keys().map(String::as_str).collect();
                        let fix = match near_miss(name, &known) {
                            Some(near) => format!("did you mean {near}? Otherwise create the topic"),
                            None => "correct the name, or create the topic".to_owned(),
                        };
                        (format!("the source has no topic {name}"), fix)
                    }
                    TopicSelector::Pattern(_) => (
                        format!("no topic of the source matches {selector}"),
                        format!(
                            "correct the pattern, or grant {who} Describe on these topics: {}",
                            grant(selector)
                        ),
                    ),
                };
                problems.push(file.problem_at(&format!("topics[{selector}]"), message, fix));
            }
            topics.extend(found.into_iter().cloned());
        }
        all(problems)?;
        Ok(topics.into_iter().collect())
    }

    /// Each topic may belong to only one link, and each group to only one plan.
    fn check_other_plans(
        &self,
        file: &PlanFile,
        beside: &[PlanFile],
        source: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        let mut plans = beside.to_vec();
        let replaced: BTreeSet<&String> = beside.iter().chain([file]).map(|it| &it.plan.family).collect();
        self.journal.with(|recorded| {
            let index = recorded.plan_index();
            let linked_plan = |name: &String| recorded.families.get(name).map(|it| &it.linked.plan);
            let mut related = index.related(&file.plan);
            // Other plans may need what the new version drops.
            related.extend(linked_plan(&file.plan.family).into_iter().flat_map(|old| index.related(old)));
            related.extend(beside.iter().flat_map(|other| index.dependencies(&other.plan)));
            for record in recorded.records(index.with_dependencies(related, linked_plan)) {
                let name = &record.linked.plan.family;
                if !record.is_over() && !replaced.contains(name) {
                    plans.push(PlanFile::of(format!("family {name}"), record.linked.plan.clone()));
                }
            }
        });
        plans.push(file.clone());
        let selected = plans.iter().flat_map(|it| &it.plan.topics).flat_map(|it| it.select(&source.topics));
        let topics = Vec::from_iter(BTreeSet::from_iter(selected.map(|(name, _)| name.clone())));
        let Err(PlanError { mut problems }) = check_plans(&plans, &topics) else { return Ok(()) };
        problems.retain(|problem| !beside.iter().any(|other| other.file == problem.file));
        all(problems)
    }

    /// The target must accept every topic; one of the same name must be this link's own mirror, or empty.
    async fn check_target(
        &self,
        file: &PlanFile,
        listed: ListedClusters<'_>,
        features: TargetFeatures,
        topics: &[String],
    ) -> Result<ExistingTopics, LinkerError> {
        let on_target = || LinkerError::cluster(Side::Target, "look up topics");
        let ListedClusters { source, on_source, target, on_target: held } = listed;
        let mut problems = self.collisions(file, source, target, topics, held);
        if features.limits_partitions {
            problems.extend(too_many_partitions(file, topics, on_source));
        }
        all(problems)?;
        let names: Vec<&str> =
            topics.iter().filter(|name| held.topics.contains_key(*name)).map(String::as_str).collect();
        let (mut problems, mut ordinary, mut adoptions) = (Vec::new(), Vec::new(), Vec::new());
        if names.is_empty() {
            return Ok(ExistingTopics::default());
        }
        all(topic_owners::opposed_topics(file, &self.journal, listed, &names).boxed().await?)?;
        let mut written_back = Vec::new();
        let taken = |name: &str, what: &str| {
            let message = format!("topic {name} already exists on the target: it is {what}");
            file.problem_at(
                &format!("topics[{name}]"),
                message,
                "delete the topic on the target, or remove it from the plan; records that producers have written only there would be lost, so \
                 first consume them and produce them to the source",
            )
        };
        if features.has_mirror_topics {
            let active = self.journal.with(|recorded| {
                recorded.families.get(&file.plan.family).filter(|it| !it.is_over()).cloned()
            });
            let knows_producers = active.as_ref().is_some_and(|it| it.producers.is_some());
            let has_run = active.is_some_and(|it| it.link.state != LinkState::Created);
            for (name, configs) in describe_topic_configs(&target.client, &names).await.map_err(on_target())?
            {
                let configs =
                    configs.map_err(LinkerError::cluster(Side::Target, format!("describe {name}")))?;
                let value =
                    |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
                match (value(MIRROR_LINK), value(MIRROR_SOURCE_CLUSTER)) {
                    _ if is_replaceable(&target.client, &configs) => ordinary.push(name),
                    (link, cluster) if link == file.plan.family && cluster == source.id => {
                        if value(MIRROR_STATE) == WRITTEN_BACK && !knows_producers {
                            if !has_run {
                                written_back.push(name);
                                continue;
                            }
                            problems.push(file.problem_at(
                                &format!("topics[{name}]"),
                                format!(
                                    "the producers of {name} write to the target, but this service has no record of their \
                                     cutover; the source may lack the latest records"
                                ),
                                "keep the topic, and start a service on the store of the one that moved them; if that store is \
                                 lost, see docs/guides/disaster-recovery.md#the-services-store-is-lost",
                            ));
                        }
                    }
                    ("", _) => problems.push(taken(&name, "an ordinary topic")),
                    (link, cluster) if cluster == source.id => problems.push(file.problem_at(
                        &format!("topics[{name}]"),
                        format!("topic {name} already exists on the target: it is a mirror topic of link {link} from cluster {cluster}"),
                        format!(
                            "remove it from the plan; delete the topic on the target only if family {link} was cancelled, and no \
                             other linking service runs it"
                        ),
                    )),
                    (link, cluster) => problems.push(file.problem_at(
                        &format!("topics[{name}]"),
                        format!("topic {name} already exists on the target: it is a mirror topic of link {link} from cluster {cluster}"),
                        format!("remove {name} from the plan, or mirror it to another target"),
                    )),
                }
            }
        } else {
            let existing = names.iter().map(|name| name.to_string()).collect();
            all(topic_owners::foreign_topics(file, &self.journal, listed, existing).boxed().await?)?;
            let maps =
                Maps::read(self.store.clone(), &self.stored_name(&file.plan, listed), &self.env).await?;
            ordinary.extend(names.iter().map(|name| name.to_string()));
            ordinary.retain(|name| {
                held.topics[name].error.is_none()
                    && maps.source_of(name, held.topics[name].topic_id).is_none()
            });
        }
        for name in &ordinary {
            let (has, needs) = (held.topics[name].partitions.len(), on_source.topics[name].partitions.len());
            let content = content(&target.client, name, &held.topics[name]).await?;
            let is_migrated = self.journal.with(|recorded| {
                recorded.mirroring(name).any(|it| {
                    it.link.state == LinkState::Completed && it.linked.target_cluster_id == target.id
                })
            });
            if content == Content::Records {
                problems.push(taken(name, "an ordinary topic with records"));
            } else if (features.has_mirror_topics || has > needs)
                && (content == Content::Emptied || is_migrated)
            {
                problems.push(taken(name, "an ordinary topic that has been in use"));
            } else if has != needs {
                adoptions.push(format!(
                    "the link adopts the empty topic {name} on the target, and changes its partition count from {has} to {needs}; \
                     restart the clients that read it there without a group"
                ));
            } else if features.has_mirror_topics {
                adoptions.push(format!("the link adopts the empty topic {name} on the target"));
            }
        }
        all(problems)?;
        all(topic_owners::possible_rings(file, &self.journal, listed, &ordinary).boxed().await?)?;
        Ok(ExistingTopics { adoptions, written_back })
    }

    /// Kafka allows no two topics whose names differ only in '.' and '_': their metrics would share one name.
    fn collisions(
        &self,
        file: &PlanFile,
        source: &Cluster,
        target: &Cluster,
        topics: &[String],
        held: &ClusterMetadata,
    ) -> Vec<Problem> {
        let mut taken = Taken::default();
        self.journal.with(|recorded| {
            let similar = topics.iter().flat_map(|topic| recorded.plan_index().mirroring(topic));
            for record in recorded.records(similar.collect()) {
                let Linked { plan, target_cluster_id, .. } = &record.linked;
                let name = &plan.family;
                if record.is_over() || *name == file.plan.family || *target_cluster_id != target.id {
                    continue;
                }
                let by_name = plan.topics.iter().filter_map(|selector| match selector {
                    TopicSelector::Name(topic) => Some(topic.clone()),
                    TopicSelector::Pattern(_) => None,
                });
                taken.extend(by_name, &format!("which family {name} mirrors"));
            }
        });
        let own: BTreeSet<String> =
            topics.iter().filter(|it| it.contains(['.', '_'])).map(|it| it.replace('.', "_")).collect();
        // Names that collide are equal up to their first '.' or '_'.
        let prefixes: BTreeSet<&str> = own.iter().filter_map(|name| name.split('_').next()).collect();
        for prefix in prefixes {
            let later = held.topics.range(prefix.to_owned()..).map(|(name, _)| name);
            let similar = later.take_while(|name| name.starts_with(prefix));
            let similar = similar.filter(|name| own.contains(&name.replace('.', "_")));
            taken.extend(similar.cloned(), "which exists on the target");
        }
        taken.extend(topics.iter().cloned(), &format!("also a topic of {}", source.name));
        let colliding = topics.iter().filter_map(|topic| {
            let (other, whose) = taken.colliding_with(topic)?;
            let selector = file.plan.topics.iter().find(|selector| selector.matches(topic))?;
            let message = format!(
                "topic {topic} collides on the target with {other}, {whose}: Kafka does not allow two topic names \
                 that differ only in '.' and '_'"
            );
            let fix = format!("mirror {topic} to another target, or remove one of the two topics from its plan");
            Some(file.problem_at(&format!("topics[{selector}]"), message, fix))
        });
        colliding.collect()
    }

    async fn check_exposure(
        &self,
        plan: &Plan,
        source: &Cluster,
        target: &Cluster,
        topics: &[String],
    ) -> Result<Option<LinkerError>, LinkerError> {
        let mut new = topics.to_vec();
        self.journal.with(|recorded| {
            if let Some(active) = recorded.families.get(&plan.family).filter(|it| !it.is_over()) {
                new.retain(|topic| !active.topics.contains_key(topic));
            }
        });
        let check = ExposureCheck {
            source: source.clone(),
            target: target.clone(),
            security: plan.security,
            listings: self.surveys.accounts.clone(),
        };
        let exposed = check.exposed(&new, Sharing::default()).await?;
        // The override covers all topics, so the message names them all, with the first one's cause.
        let names = Vec::from_iter(exposed.iter().map(|(topic, _)| topic.as_str()));
        Ok(exposed
            .first()
            .map(|(_, exposure)| check.rejection(&names, *exposure, "pass --accept open-target")))
    }

    /// Compares the ACLs of both sides where the plan says `security: copy`: both must have some.
    async fn check_access(
        &self,
        file: &PlanFile,
        source: &Cluster,
        target: &Cluster,
        topics: &[String],
    ) -> Result<Option<Compared>, LinkerError> {
        if file.plan.security == Security::Own {
            return Ok(None);
        }
        let is_on_source = |group: &str| is_on_source(&self.journal, &file.plan.family, group);
        let sides = Sides::new(&self.config, source, target, &self.workers);
        let compared = sides.compare(topics.to_vec(), &groups_and_sinks(&file.plan), is_on_source).await;
        compared.map(Some).map_err(|error| match error {
            LinkerError::Answer { side, problem, fix } => {
                one(file.problem_at("security", format!("{side}: {problem}"), fix))
            }
            error => error,
        })
    }

    /// Every topic that a group has committed offsets for must be mirrored by some link between these
    /// clusters. Returns the groups that have committed none.
    async fn check_groups(
        &self,
        file: &PlanFile,
        beside: &[PlanFile],
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Vec<String>, LinkerError> {
        let plan = &file.plan;
        let linked = self.journal.with(|recorded| recorded.families.get(&plan.family).cloned());
        let carries = |other: &Plan, topic: &str| {
            (&other.source, &other.target) == (&plan.source, &plan.target) && other.mirrors(topic)
        };
        let by_another = |topic: &str| {
            self.journal.with(|recorded| {
                recorded.owning_link_of(topic, &plan.family, &source.id, &target.id).is_some()
            }) || beside.iter().any(|other| carries(&other.plan, topic))
        };
        let (mut problems, mut without_commits) = (Vec::new(), Vec::new());
        for group in &plan.groups {
            let committed = match offset_fetch_all(&source.client, &group.name, false).await {
                Ok(committed) => without_marker(committed),
                Err(error) if error.code() == Some(ResponseError::GroupAuthorizationFailed) => {
                    let resource = Resource::Group(group.name.clone());
                    let (message, fix) = lacking(
                        &source.config,
                        resource,
                        "Describe",
                        "find the topics that the group consumes",
                    )
                    .message_and_fix();
                    problems.push(file.problem_at(&format!("groups[{}]", group.name), message, fix));
                    continue;
                }
                Err(error) => {
                    let what = format!("committed offsets of group {}", group.name);
                    return Err(LinkerError::cluster(Side::Source, what)(error));
                }
            };
            if committed.is_empty() {
                without_commits.push(group.name.clone());
            }
            let read: BTreeSet<&str> = committed.keys().map(|id| id.topic.as_str()).collect();
            // The plan under which the group has moved.
            let moved_by = linked.as_ref().filter(|family| {
                !family.is_over()
                    && family.groups.get(&group.name).is_some_and(|it| it.state == GroupState::OnTarget)
            });
            let moved_by = moved_by.map(|family| &family.linked.plan);
            for topic in read {
                let by_uses = plan.uses.iter().any(|used| used == topic) && by_another(topic);
                if !plan.mirrors(topic) && !by_uses {
                    let message = format!("group {} consumes {topic}, which no link mirrors", group.name);
                    let fix = format!(
                        "add {topic} under `topics:`, or under `uses:` if another plan mirrors it; or delete the \
                         group's offsets of {topic} if the group no longer consumes it"
                    );
                    problems.push(file.problem_at(&format!("groups[{}]", group.name), message, fix));
                } else if moved_by
                    .is_some_and(|old| !old.mirrors(topic) && !old.uses.iter().any(|it| it == topic))
                {
                    let message =
                        format!("group {} has moved without its committed offsets of {topic}", group.name);
                    let fix = "roll the group back, link this plan, and cut the group over again";
                    problems.push(file.problem_at(&format!("groups[{}]", group.name), message, fix));
                }
            }
        }
        all(problems)?;
        Ok(without_commits)
    }
}

/// A mirror topic has the partitions of its source, and one topic of the target has at most
/// [`PARTITIONS_MAX`].
fn too_many_partitions(file: &PlanFile, topics: &[String], source: &ClusterMetadata) -> Vec<Problem> {
    let refused = topics.iter().filter_map(|topic| {
        let count = source.topics.get(topic)?.partitions.len();
        if count <= PARTITIONS_MAX as usize {
            return None;
        }
        let selector = file.plan.topics.iter().find(|selector| selector.matches(topic))?;
        let message = format!(
            "topic {topic} has {count} partitions, but the target supports at most {PARTITIONS_MAX} per topic"
        );
        let fix = format!("remove {topic} from the plan, or spread its records over several topics");
        Some(file.problem_at(&format!("topics[{selector}]"), message, fix))
    });
    refused.collect()
}

/// How long a plan's check waits for a cluster that does not respond.
const REACH_MAX: Duration = Duration::from_secs(20);

/// A warning for each of these groups that the source does not know: it may be created later, or its name is
/// wrong.
async fn absent_groups(source: &Cluster, groups: &[String]) -> Vec<String> {
    if groups.is_empty() {
        return Vec::new();
    }
    // A missing permission is reported elsewhere.
    let described = describe_groups(&source.client, groups).await.unwrap_or_default();
    let is_absent = |name: &&String| {
        let described = described.get(*name).and_then(|outcome| outcome.as_ref().err());
        described.is_some_and(|error| error.code() == Some(ResponseError::GroupIdNotFound))
    };
    let absent: Vec<&String> = groups.iter().filter(is_absent).collect();
    if absent.is_empty() {
        return Vec::new();
    }
    let listed = list_groups(&source.client).await.unwrap_or_default();
    let listed: Vec<&str> = listed.iter().map(|listing| listing.group.as_str()).collect();
    let warning = |name: &String| {
        let meant = near_miss(name, &listed).map(|near| format!("did you mean {near}? ")).unwrap_or_default();
        format!(
            "{} has no group {name}: {meant}It may be created later; if the name is wrong, correct the plan and link it \
             again",
            source.name
        )
    };
    absent.into_iter().map(warning).collect()
}

/// Topics that the plan names and that this user may not describe: the source does not say whether they
/// exist.
async fn hidden(
    plan: &Plan,
    cluster: &Cluster,
    listed: &ClusterMetadata,
) -> Result<BTreeSet<String>, LinkerError> {
    let unlisted: Vec<&String> = plan
        .topics
        .iter()
        .filter_map(|selector| match selector {
            TopicSelector::Name(name) if !listed.topics.contains_key(name) => Some(name),
            _ => None,
        })
        .collect();
    if unlisted.is_empty() {
        return Ok(BTreeSet::new());
    }
    let what = LinkerError::cluster(Side::Source, "look up topics");
    let mut named = cluster.client.metadata(&unlisted).await.map_err(what)?.topics;
    named.retain(|_, topic| topic.error == Some(ResponseError::TopicAuthorizationFailed));
    Ok(named.into_keys().collect())
}

/// Topic names with their owners, keyed as Kafka's metrics spell them (`Topic.hasCollision`).
#[derive(Default)]
struct Taken(HashMap<String, Vec<(String, String)>>);

impl Taken {
    fn extend(&mut self, topics: impl IntoIterator<Item = String>, whose: &str) {
        for topic in topics {
            self.0.entry(topic.replace('.', "_")).or_default().push((topic, whose.to_owned()));
        }
    }

    /// Another name that differs from this one in '.' and '_' alone.
    fn colliding_with(&self, topic: &str) -> Option<&(String, String)> {
        self.0.get(&topic.replace('.', "_"))?.iter().find(|(other, _)| other != topic)
    }
}

fn one(problem: Problem) -> LinkerError {
    LinkerError::Plan(PlanError { problems: vec![problem] })
}

fn all(problems: Vec<Problem>) -> Result<(), LinkerError> {
    if problems.is_empty() { Ok(()) } else { Err(LinkerError::Plan(PlanError { problems })) }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::{PartitionMetadata, TopicMetadata};

    use super::*;

    #[test]
    fn a_topic_with_more_partitions_than_the_target_accepts_is_refused_by_name() {
        let plan =
            "family: views\nsource: legacy\ntarget: towpath\ntopics: [wide, { pattern: \"views.*\" }]\n";
        let file = PlanFile::read("plan.yaml", plan).unwrap();
        let partition = |index| PartitionMetadata {
            index,
            leader: Some(1),
            leader_epoch: 0,
            replicas: vec![1],
            in_sync: vec![1],
            error: None,
        };
        let topic = |name: &str, count| {
            let partitions = (0..count).map(partition).collect();
            let topic =
                TopicMetadata { topic_id: uuid::Uuid::nil(), internal: false, error: None, partitions };
            (name.to_owned(), topic)
        };
        let source = ClusterMetadata {
            topics: [topic("wide", 10_000), topic("views-eu", 10_001), topic("views-us", 1)].into(),
            ..ClusterMetadata::default()
        };
        let topics: Vec<String> = source.topics.keys().cloned().collect();
        let problems = too_many_partitions(&file, &topics, &source);
        let refused: Vec<(u64, &str)> =
            problems.iter().map(|problem| (problem.line, problem.message.as_str())).collect();
        let message = "topic views-eu has 10001 partitions, but the target supports at most 10000 per topic";
        assert_eq!(refused, [(4, message)]);
    }

    #[test]
    fn names_collide_when_they_differ_in_dots_and_underscores_alone() {
        let mut taken = Taken::default();
        taken.extend(["orders.views", "a.b_c", "orders-views"].map(str::to_owned), "of the target");
        let colliding = |topic| taken.colliding_with(topic).map(|(other, _)| other.as_str());
        assert_eq!(colliding("orders_views"), Some("orders.views"));
        assert_eq!(colliding("a_b.c"), Some("a.b_c"));
        assert_eq!(colliding("orders.views"), None, "the mirror itself");
        assert_eq!((colliding("orders_view"), colliding("orders.views.de")), (None, None));
    }
}
