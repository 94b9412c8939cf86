//! `plan permissions --apply` and `--deny`: works out which ACLs the clusters lack, shows them, and creates
//! them.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use towpath_api::{Activity, ConnectorsSeen, FamilyStatus, GroupStatus, ServiceStatus, StraysSeen, exit};
use towpath_env::retry::{self, RetryPolicy};
use towpath_env::{Env, Problem};
use towpath_linker::link::access::permissions::{Administrator, known_principal};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_plans::acls::{
    ANONYMOUS, Acl, EVERYBODY, Operation, ResourceType, Stop, stopped_operation,
    transactional_ids_of_writers, worker_principals,
};
use towpath_plans::discovery::printable;
use towpath_plans::gates::{shell_word, transactional_producer_rights};
use towpath_plans::model::format_rounded;
use towpath_plans::transition::GroupState;
use towpath_plans::{Plan, Side};
use towpath_wire::client::{Client, ClientConfig, ClientProperties};
use towpath_wire::private::FORWARDED_ID_INFIX;

use super::{Arguments, SOME_PRODUCER, SOMEBODY, application_rights, clusters_of, grants, is_copied};
use crate::failure::Failure;
use crate::output::note;
use crate::rendered::Rendered;
use crate::service::{Api, of_family};
use crate::setup::path_argument;
use crate::show;

/// The bundled broker may have been started a moment ago.
const CONNECT_WITHIN: Duration = Duration::from_secs(20);

const MAPPED_FIX: &str = "set `principal` for a SASL login; otherwise correct the name in the commands that --apply --dry-run prints";

/// The ACLs that one cluster lacks.
struct Change {
    cluster: super::Cluster,
    administrator: Administrator,
    /// The service's own connection.
    service: Cluster,
    side: Side,
    acls: BTreeSet<Acl>,
}

pub(super) async fn run(plans: &[Plan], config: &ServiceConfig, arguments: &Arguments) -> Result<Rendered> {
    let first = &plans[0];
    if let Some(other) =
        plans.iter().find(|plan| (&plan.source, &plan.target) != (&first.source, &first.target))
    {
        let message =
            format!("the families {} and {} move between different clusters", first.family, other.family);
        return Err(Problem::new(message, "run the command once for each pair of clusters").into());
    }
    let mut changes = if arguments.deny {
        vec![denials(plans, config, arguments).await?]
    } else {
        allowances(plans, config, arguments).await?
    };
    for Change { administrator, acls, .. } in &mut changes {
        for existing in &administrator.acls {
            acls.remove(existing);
        }
    }
    changes.retain(|change| !change.acls.is_empty());
    let count: usize = changes.iter().map(|change| change.acls.len()).sum();
    let (creates, commands) = (arguments.apply && !arguments.dry_run, commands(&changes));
    let document = json!({ "created": if creates { count } else { 0 }, "commands": commands });
    let acls = show::counted(count as u64, "ACL");
    if !creates {
        let text = format!("# {acls} to create; nothing was changed.\n{}", commands.join("\n"));
        return Ok(Rendered { text, document, exit_code: exit::DONE });
    }
    if count > 0 {
        note(&table(&changes));
        if arguments.deny {
            note(denial_effect(&changes[0].cluster.service));
        }
        if !arguments.talk.json {
            confirm(&acls)?;
        }
    }
    for change in &changes {
        change.administrator.create(&change.acls).await?;
        // The grants include Describe on the cluster, so the service can list ACLs if they name its real
        // principal.
        if Administrator::open(change.service.clone(), change.side).await.is_err() {
            let super::Cluster { name, service, .. } = &change.cluster;
            note(&format!(
                "warning: {name} still denies the service, so it may not know it as {service}; fix: {MAPPED_FIX}"
            ));
        }
    }
    let next = if arguments.deny {
        format!(
            "towpath complete {}",
            Vec::from_iter(plans.iter().map(|plan| shell_word(&plan.family))).join(" ")
        )
    } else {
        format!(
            "towpath migrate {}",
            Vec::from_iter(arguments.files.iter().map(|file| path_argument(file))).join(" ")
        )
    };
    let next = arguments
        .group
        .iter()
        .filter(|_| arguments.deny)
        .fold(next, |next, group| format!("{next} --group={}", shell_word(group)));
    let verdict = if count == 0 { "no ACL is missing".to_owned() } else { format!("created {acls}") };
    Ok(Rendered::new(&verdict, &next, document, exit::DONE))
}

/// ACLs cannot stop an application that has the service's principal.
fn denial_effect(service_principal: &str) -> &'static str {
    if service_principal == ANONYMOUS {
        "These ACLs do not stop applications without a login, because the service has no login either.\n\
         Other applications on the source will fail, and most producers then drop their records."
    } else {
        "An application that still connects to the source will fail, and most producers then drop their records."
    }
}

/// What the script grants, and what only the clusters reveal: their kind and version, and the producers'
/// transactional IDs.
async fn allowances(plans: &[Plan], config: &ServiceConfig, arguments: &Arguments) -> Result<Vec<Change>> {
    let first = &plans[0];
    let source = connect(&first.source, config.client(&first.source)?, Side::Source).await?;
    let target = connect(&first.target, config.client(&first.target)?, Side::Target).await?;
    let kafka_target = !TargetFeatures::of(&target.client).await?.keeps_offsets;
    if kafka_target && (arguments.forwarder.is_some() || arguments.deny_direct) {
        note("warning: --forwarder and --deny-direct have no effect, because the target is a Kafka cluster");
    }
    let arguments = &Arguments { kafka_target, ..arguments.clone() };
    // After the logins, because an access token names its principal.
    let clusters = clusters_of(first, Some(config), arguments)?;
    let grants: Vec<_> = plans
        .iter()
        .flat_map(|plan| grants(plan, &clusters, arguments))
        .filter(|grant| !grant.has_placeholder())
        .collect();
    let mut changes = Vec::new();
    let mut on_source: Vec<Acl> = Vec::new();
    for (side, service, cluster) in
        [(Side::Source, source, &clusters[0]), (Side::Target, target, &clusters[1])]
    {
        let Some(administrator) = administrator(&service, side, arguments).await? else {
            note(&format!("{} does not use Kafka ACLs, so none are created there", service.name));
            continue;
        };
        let own = own_principals(&service, arguments)?;
        let mut wanted = Vec::new();
        for grant in &grants {
            let rights = grant.rights.iter().filter(|right| right.side == side);
            wanted.extend(rights.flat_map(|right| administrator.acls_for(right, &grant.principal)));
        }
        if side == Side::Source {
            let mut topics = administrator.topics.clone();
            topics.retain(|topic| plans.iter().any(|plan| plan.mirrors(topic)));
            let ids = transactional_ids_of_writers(&administrator.acls, &topics, &own);
            let rights = ids
                .iter()
                .filter_map(|id| transactional_producer_rights(id, FORWARDED_ID_INFIX, kafka_target).1);
            wanted.extend(rights.flat_map(|right| administrator.acls_for(&right, &own[1])));
        }
        let named = match side {
            Side::Source => Vec::new(),
            Side::Target => of_named_applications(plans, arguments, &administrator, &on_source),
        };
        wanted.extend(named.iter().cloned());
        if !administrator.denies_by_default(&service.client).await? {
            // The applications that the user has named do not run on the target yet, and get their ACLs there
            // in any case.
            let existing: Vec<Acl> = administrator.acls.iter().chain(&named).cloned().collect();
            wanted = wanted.iter().flat_map(|acl| acl.within(&existing)).collect();
        }
        if side == Side::Source {
            on_source.extend(administrator.acls.iter().chain(&wanted).cloned());
        }
        changes.push(Change {
            cluster: cluster.clone(),
            service,
            side,
            administrator,
            acls: wanted.into_iter().collect(),
        });
    }
    Ok(changes)
}

/// The target's ACLs for --consumer and --producer, except those that the link copies.
fn of_named_applications(
    plans: &[Plan],
    arguments: &Arguments,
    target: &Administrator,
    on_source: &[Acl],
) -> Vec<Acl> {
    let mut acls = Vec::new();
    for plan in plans {
        for (principal, right) in application_rights(plan, arguments) {
            if right.side == Side::Target && ![SOMEBODY, SOME_PRODUCER].contains(&principal) {
                let needed = target.acls_for(&right, principal).into_iter();
                acls.extend(needed.filter(|acl| !(is_copied(plan, &right) && is_decided_by(on_source, acl))));
            }
        }
    }
    acls
}

/// Whether the source has an ACL to copy for this access. It has none for a super user, or if
/// `allow.everyone.if.no.acl.found` applies.
fn is_decided_by(on_source: &[Acl], needed: &Acl) -> bool {
    on_source.iter().any(|acl| {
        (acl.principal == needed.principal || acl.principal == EVERYBODY)
            && acl.operation.allows(needed.operation)
            && !needed.within(std::slice::from_ref(acl)).is_empty()
    })
}

/// What keeps every other principal from writing to the topics and from joining the groups on the source.
async fn denials(plans: &[Plan], config: &ServiceConfig, arguments: &Arguments) -> Result<Change> {
    let (first, resources) = (&plans[0], moved_resources(plans, arguments).await?);
    let source = connect(&first.source, config.client(&first.source)?, Side::Source).await?;
    let administrator = administrator(&source, Side::Source, arguments).await?.ok_or_else(|| {
        let fix = "run `towpath complete`, which needs no deny ACLs";
        Problem::new(format!("{} does not use Kafka ACLs", source.name), fix)
    })?;
    let (own, mut acls) = (own_principals(&source, arguments)?, BTreeSet::new());
    let status: ServiceStatus = arguments.talk.api()?.get(&["v1", "status"], &[]).await?;
    let reported = status.workers.iter().filter_map(|worker| worker.cluster_principals.get(&source.id));
    let mut exempt = own.to_vec();
    for worker in worker_principals(&administrator.acls, &reported.flatten().cloned().collect()) {
        if !exempt.contains(&worker) {
            note(&printable(&format!("--deny omits {worker}, which is a worker's principal.")));
            exempt.push(worker);
        }
    }
    let mut closed = Vec::new();
    for (kind, name) in &resources {
        let (resource, operation) = ((*kind, name.as_str()), stopped_operation(*kind));
        match Stop::of(&administrator.acls, resource, &exempt) {
            Stop::EverybodyDenied | Stop::OnlyTowpath => {}
            // The first ACL of a resource denies it to every principal without one.
            Stop::NoAcl => {
                closed.extend((*kind == ResourceType::Topic).then_some(name.as_str()));
                let of_topics = [Operation::Read, Operation::DescribeConfigs]
                    .into_iter()
                    .filter(|_| *kind == ResourceType::Topic);
                for needed in of_topics.chain([operation]) {
                    acls.extend(own.iter().map(|principal| Acl::allowing(principal, needed, resource)));
                }
            }
            Stop::Open(others) if others.contains(EVERYBODY) => {
                let message = format!(
                    "an ACL allows {EVERYBODY} to {operation} {kind} {name}, and denying that would also deny Towpath"
                );
                return Err(Problem::new(
                    message,
                    "replace that ACL by ACLs for named principals, then run the command again",
                )
                .into());
            }
            Stop::Open(others) => acls.extend(
                others.iter().map(|other| Acl { allows: false, ..Acl::allowing(other, operation, resource) }),
            ),
        }
    }
    if !closed.is_empty() {
        check_no_reader_remains(&closed, &source, &status)?;
        note(&format!(
            "These topics get their first ACL, which also denies consumers without a group: {}",
            closed.join(", ")
        ));
    }
    // A listener may map the subject CN=towpath to the principal User:towpath, which must not be denied.
    let is_mapped = |acl: &&Acl| {
        own[0]
            .to_lowercase()
            .split(['=', ','])
            .skip(1)
            .any(|part| acl.principal.to_lowercase() == format!("user:{part}"))
    };
    if let Some(acl) = acls.iter().find(is_mapped).filter(|_| arguments.apply && !arguments.dry_run) {
        return Err(Problem::new(
            format!("{} may be the service's own principal", acl.principal),
            "omit --apply, and run the commands for the other principals",
        )
        .into());
    }
    let [cluster, _] = clusters_of(first, Some(config), arguments)?;
    Ok(Change { cluster, administrator, service: source, side: Side::Source, acls })
}

/// The plans' topics and groups. Fails unless the service reports that their clients have moved, because the
/// ACLs would stop them.
async fn moved_resources(
    plans: &[Plan],
    arguments: &Arguments,
) -> Result<Vec<(ResourceType, String)>, Failure> {
    let (api, mut resources, mut remaining) = (arguments.talk.api()?, Vec::new(), Vec::new());
    for plan in plans {
        let status: FamilyStatus = api.get(&of_family(&plan.family, "status"), &[]).await?;
        if status.link.state == "completed" {
            continue;
        }
        for group in &plan.groups {
            if !status.groups.iter().any(|seen| seen.record.group == group.name && has_moved(seen)) {
                remaining.push(format!("group {}", group.name));
            }
            resources.push((ResourceType::Group, group.name.clone()));
        }
        if arguments.group.is_none() && !plan.connectors.is_empty() {
            let seen: ConnectorsSeen = api.get(&of_family(&plan.family, "connectors"), &[]).await?;
            let on_source = seen.connectors.iter().filter(|connector| connector.side == Side::Source);
            remaining.extend(on_source.map(|connector| format!("connector {}", connector.connector)));
        }
        if arguments.group.is_none() && !plan.topics.is_empty() {
            if !status
                .producers
                .is_some_and(|producers| producers.side == Side::Target && !producers.is_moving)
            {
                remaining.push(format!("the producers of {}", plan.family));
            } else {
                check_quiet(&api, &plan.family, arguments).await?;
            }
            resources.extend(status.topics.into_iter().map(|topic| (ResourceType::Topic, topic.name)));
        }
    }
    check_all_moved(&remaining).map(|()| resources)
}

/// A denied producer drops its records, while the link can copy those of a producer that still writes to the
/// source.
async fn check_quiet(api: &Api, family: &str, arguments: &Arguments) -> Result<(), Failure> {
    let seen: StraysSeen = api.get(&of_family(family, "strays"), &[]).await?;
    let period = match seen.quiet_remaining_ms {
        Some(0) => return Ok(()),
        Some(ms) => format!("lasts at least {} more", format_rounded(ms)),
        None => "is not known".to_owned(),
    };
    let message = format!("producers of {family} may still write to the source: the quiet period {period}");
    if !arguments.apply {
        note(&format!("warning: {message}"));
        return Ok(());
    }
    let fix = "redeploy every producer and wait; or, if their owners confirm the redeploy, omit --apply and run the printed commands";
    Err(Failure { exit_code: exit::GATE_FAILED, ..Failure::caller(message, fix) })
}

/// The first ACL of a topic also stops the groups of other plans, and the groups outside all plans.
fn check_no_reader_remains(topics: &[&str], source: &Cluster, status: &ServiceStatus) -> Result<(), Failure> {
    let mut remaining = Vec::new();
    for family in status.families.iter().filter(|family| family.source.id == source.id) {
        let readers = family
            .groups
            .iter()
            .filter(|seen| seen.positions.iter().any(|at| topics.contains(&at.topic.as_str())));
        remaining.extend(
            readers.filter(|seen| !has_moved(seen)).map(|seen| format!("group {}", seen.record.group)),
        );
        if family.topics.iter().any(|topic| topics.contains(&topic.name.as_str())) {
            let unplanned = family.unplanned.iter().flat_map(|unplanned| &unplanned.groups);
            remaining.extend(
                unplanned
                    .filter(|it| it.activity != Activity::Idle)
                    .map(|it| format!("group {} (in no plan)", it.group)),
            );
        }
    }
    check_all_moved(&remaining)
}

fn has_moved(group: &GroupStatus) -> bool {
    matches!(group.record.state, GroupState::OnTarget | GroupState::Completed) && group.record.share.is_none()
}

fn check_all_moved(remaining: &[String]) -> Result<(), Failure> {
    if remaining.is_empty() {
        return Ok(());
    }
    let message =
        format!("the ACLs would stop clients that have not moved: {}", printable(&remaining.join(", ")));
    let fix = "move them with `towpath migrate`, or pass only the plans of the families that have moved";
    Err(Failure { exit_code: exit::GATE_FAILED, ..Failure::caller(message, fix) })
}

/// The principals of the service and of the user in the broker's `sources:`.
fn own_principals(service: &Cluster, arguments: &Arguments) -> Result<[String; 2], Problem> {
    let principal = known_principal(&service.config).ok_or_else(|| {
        Problem::new(
            format!("the service's login does not show its principal in the ACLs of {}", service.name),
            "set `principal: User:NAME` for this cluster, in the service's configuration and in the broker's `sources:`",
        )
    })?;
    Ok([principal.clone(), arguments.forwarder.clone().unwrap_or(principal)])
}

async fn administrator(
    service: &Cluster,
    side: Side,
    arguments: &Arguments,
) -> Result<Option<Administrator>> {
    let cluster = match if side == Side::Source { &arguments.source_admin } else { &arguments.target_admin } {
        None => service.clone(),
        Some(file) => {
            let login = ClientProperties::read(Path::new(file))
                .map_err(LinkerError::cluster(side, format!("--{side}-admin")))?;
            // An administrator may use another listener.
            let bootstrap = login.bootstrap.unwrap_or_else(|| service.config.bootstrap.join(","));
            connect(&service.name, ClientConfig::new(&bootstrap, login.security), side).await?
        }
    };
    if cluster.id != service.id {
        let message = format!(
            "the file of --{side}-admin connects to cluster {}, but {} is {}",
            cluster.id, service.name, service.id
        );
        return Err(Problem::new(message, "correct or remove bootstrap.servers in that file").into());
    }
    Ok(Administrator::open(cluster, side).await?)
}

async fn connect(name: &str, config: ClientConfig, side: Side) -> Result<Cluster, LinkerError> {
    let env = Env::real();
    let connected = retry::retry(&env, RetryPolicy::within(CONNECT_WITHIN), || async {
        let connected = Client::connect(config.clone(), env.clone()).await;
        connected.map_err(LinkerError::cluster(side, format!("connect to cluster {name}"))).map_err(|error| {
            if error.is_unreachable() {
                retry::Failure::Transient(error)
            } else {
                retry::Failure::Permanent(error)
            }
        })
    });
    let client = connected.await?;
    Ok(Cluster { name: name.to_owned(), id: client.cluster_id(), client, config })
}

/// Each resource and principal once, with its operations.
fn by_resource(changes: &[Change]) -> Vec<(&super::Cluster, &Acl, Vec<String>)> {
    let mut rows = Vec::new();
    for change in changes {
        let acls = Vec::from_iter(&change.acls);
        for same in acls.chunk_by(|one, next| Acl { operation: next.operation, ..Acl::clone(one) } == **next)
        {
            rows.push((&change.cluster, same[0], same.iter().map(|acl| acl.operation.to_string()).collect()));
        }
    }
    rows
}

fn commands(changes: &[Change]) -> Vec<String> {
    let each = by_resource(changes).into_iter().map(|(cluster, acl, operations)| {
        operations[1..].iter().fold(acl.add(&cluster.bootstrap), |command, operation| {
            format!("{command} --operation {operation}")
        })
    });
    each.collect()
}

fn table(changes: &[Change]) -> String {
    let mut table = show::table(&["cluster", "principal", "resource", "access"], false);
    for (cluster, acl, operations) in by_resource(changes) {
        let resource = format!("{} {}{}", acl.kind, acl.name, if acl.is_prefix { "*" } else { "" });
        let access = format!("{} {}", if acl.allows { "allow" } else { "DENY" }, operations.join(", "));
        table.add_row([&cluster.name, &acl.principal, &resource, &access].map(|text| printable(text)));
    }
    show::trimmed(&table.to_string())
}

/// Prompts only on a terminal; in a script, `--apply` is the confirmation.
fn confirm(acls: &str) -> Result<()> {
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(());
    }
    note(&format!("Create {acls}? [y/N]"));
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Problem::new("no ACL was created", "run the command again, and enter y").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deny_does_not_claim_to_stop_applications_that_share_the_anonymous_principal() {
        assert!(denial_effect(ANONYMOUS).contains("do not stop applications without a login"));
        assert!(!denial_effect("User:towpath").contains("do not stop"));
    }

    #[test]
    fn access_is_left_to_the_link_only_if_the_source_has_an_acl_to_copy() {
        let acl =
            |principal, operation, topic| Acl::allowing(principal, operation, (ResourceType::Topic, topic));
        let needed = acl("User:ranker", Operation::Read, "views");
        let unrelated = [
            acl("User:shop", Operation::Read, "views"),
            acl("User:ranker", Operation::Describe, "*"),
            acl("User:ranker", Operation::Read, "orders"),
        ];
        assert!(!is_decided_by(&unrelated, &needed));
        assert!(is_decided_by(&[acl(EVERYBODY, Operation::Read, "*")], &needed));
        assert!(is_decided_by(&[Acl { allows: false, ..needed.clone() }], &needed));
    }
}
