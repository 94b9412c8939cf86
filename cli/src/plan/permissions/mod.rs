//! `towpath plan permissions`: the commands that grant what Towpath and a family's applications need, as a
//! shell script in the order of the stages.

mod apply;
mod tables;
mod workers;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use towpath_api::exit;
use towpath_env::Problem;
use towpath_linker::link::access::permissions::{is_grantable, known_principal, principal};
use towpath_linker_base::config::{ServiceConfig, WorkerConfig};
use towpath_linker_mirror::diff::reader_name;
use towpath_plans::acls::Operation;
use towpath_plans::discovery::printable;
use towpath_plans::gates::{
    Condition, Resource, Right, Stage, consumer_rights, forwarding_rights, grant_all, producer_rights,
    quoted, readiness_rights, restart_rights, rights, rolling_rights, seat_rights,
    transactional_producer_rights,
};
use towpath_plans::model::{Offsets, Security};
use towpath_plans::offsets::{INEXACT_PADDING, exact_padding_right};
use towpath_plans::topic_claims::claim_rights;
use towpath_plans::{Plan, Side};
use towpath_wire::client::ClientConfig;
use towpath_wire::private::FORWARDED_ID_INFIX;

pub use self::tables::is_table;
use super::{read, refused};
use crate::rendered::Rendered;
use crate::service::Talk;
use crate::setup::config_beside;

/// Arguments of `towpath plan permissions`.
#[derive(Args, Clone)]
pub struct Arguments {
    /// Plan files, or table files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Show the ACLs that the clusters lack, and create them with the administrators' logins
    #[arg(long)]
    apply: bool,
    /// Use the ACLs that `complete` requires, which keep the applications off the source after their move
    #[arg(long, conflicts_with_all = ["consumers", "producers", "transactional_ids", "deny_direct"])]
    deny: bool,
    /// With --apply: print the commands for the missing ACLs, and change nothing
    #[arg(long, requires = "apply")]
    dry_run: bool,
    /// Service configuration file, for the addresses and the service's principals. With a worker's file,
    /// which has only `clusters`, print the ACLs of that worker's logins
    /// [default: setup/service.yaml beside the plan]
    #[arg(long, value_name = "SERVICE_FILE")]
    config: Option<PathBuf>,
    /// Print only the ACLs for this consumer group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Principal of the consumers, for example User:ranker; may be repeated
    #[arg(long = "consumer", value_name = "PRINCIPAL", value_parser = parse_principal)]
    consumers: Vec<String>,
    /// Principal of the producers, for example User:shop; may be repeated
    #[arg(long = "producer", alias = "producers", value_name = "PRINCIPAL", value_parser = parse_principal)]
    producers: Vec<String>,
    /// Transactional ID of a producer, or a prefix that ends with *; may be repeated
    #[arg(long = "transactional-id", value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    transactional_ids: Vec<String>,
    /// Principal of the user in the bundled broker's `sources:`; by default the service's principal
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, conflicts_with = "kafka_target")]
    forwarder: Option<String>,
    /// Also print the permission to change ACLs, which `cutover --producers --deny-direct` needs
    #[arg(long, conflicts_with = "kafka_target")]
    deny_direct: bool,
    /// Admin client properties file for the source (`--command-config` of Kafka's tools)
    #[arg(long, value_name = "PROPERTIES")]
    source_admin: Option<String>,
    /// Admin client properties file for the target
    #[arg(long, value_name = "PROPERTIES")]
    target_admin: Option<String>,
    /// The target is a Kafka cluster, not the bundled broker
    #[arg(long)]
    kafka_target: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Kafka stores an ACL for any principal type, so a mistyped one would silently match no client.
fn parse_principal(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once(':').unwrap_or_default();
    if kind.is_empty() || name.is_empty() || kind.contains(['=', ',', ' ']) {
        return Err("specify a principal as TYPE:NAME, for example User:ranker".to_owned());
    }
    Ok(text.to_owned())
}

/// One cluster, and who the service is there.
#[derive(Clone)]
struct Cluster {
    name: String,
    /// What follows `--bootstrap-server`: its address, and how its administrators log in.
    bootstrap: String,
    service: String,
    /// Whether `service` only describes a principal that the login does not show.
    is_service_unknown: bool,
    /// The group id of the diff's readers, which never join it.
    readers: String,
    managed: Option<towpath_wire::client::ManagedService>,
}

impl Cluster {
    fn of(name: &str, client: &ClientConfig) -> Cluster {
        let service = known_principal(client);
        Cluster {
            name: name.to_owned(),
            bootstrap: client.bootstrap.join(","),
            is_service_unknown: service.is_none(),
            service: service.unwrap_or_else(|| principal(client)),
            readers: reader_name(client),
            managed: client.managed_service(),
        }
    }

    fn readers_right(&self, side: Side) -> Right {
        let purpose = "avoid denials in the broker's log when the diff consumers look up a coordinator";
        let group = Resource::Group(self.readers.clone());
        Right { side, ..Right::new(Stage::Optional, group, &[Operation::Describe], purpose) }
    }
}

/// One command: rights that it can grant together.
struct Grant<'a> {
    rights: Vec<Right>,
    cluster: &'a Cluster,
    principal: String,
}

/// Who consumes, where nobody says it.
const SOMEBODY: &str = "User:CONSUMER";
/// The same for producers.
const SOME_PRODUCER: &str = "User:PRODUCER";

/// Prints the commands of the plans, or creates their ACLs.
///
/// # Errors
/// A file cannot be read, no plan has the group, or a cluster rejects the administrator.
pub fn run(arguments: &Arguments) -> Result<Rendered> {
    if arguments.files.iter().any(|path| is_table(path)) {
        return tables::run(arguments);
    }
    let mut plans = Vec::new();
    for file in &arguments.files {
        match read(file)? {
            Ok(file) => plans.push(file.plan),
            Err(error) => return Ok(refused(&error)),
        }
    }
    if let Some(name) = &arguments.group {
        let known =
            Vec::from_iter(plans.iter().flat_map(|plan| &plan.groups).map(|group| group.name.as_str()))
                .join(", ");
        plans.iter_mut().for_each(|plan| plan.groups.retain(|group| group.name == *name));
        plans.retain(|plan| !plan.groups.is_empty());
        if plans.is_empty() {
            return Err(Problem::new(
                format!("the plan has no group {name}"),
                format!("specify one of: {known}"),
            )
            .into());
        }
    }
    let config = arguments.config.clone().or_else(|| config_beside(&arguments.files[0]));
    let arguments = &Arguments { config, ..arguments.clone() };
    if let Some(Ok(worker)) = arguments.config.as_deref().map(WorkerConfig::read)
        && !worker.is_service_file()
    {
        return workers::script(&plans, &worker, arguments);
    }
    let config = arguments.config.as_deref().map(ServiceConfig::read).transpose()?;
    if arguments.apply || arguments.deny {
        let config = config.ok_or_else(|| {
            Problem::new(
                "the clusters' addresses are not known",
                "pass the service's configuration with --config",
            )
        })?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        return runtime.block_on(Box::pin(apply::run(&plans, &config, arguments)));
    }
    let mut scripts = Vec::new();
    for plan in &plans {
        scripts.push(script(plan, &clusters_of(plan, config.as_ref(), arguments)?, arguments));
    }
    if arguments.files.len() == 1 {
        return Ok(scripts.remove(0));
    }
    let (texts, families): (Vec<_>, Vec<_>) =
        scripts.into_iter().map(|script| (script.text, script.document)).unzip();
    Ok(Rendered {
        text: texts.join("\n\n"),
        document: json!({ "families": families }),
        exit_code: exit::DONE,
    })
}

fn clusters_of(plan: &Plan, config: Option<&ServiceConfig>, arguments: &Arguments) -> Result<[Cluster; 2]> {
    let mut clusters = match config {
        Some(config) => [
            Cluster::of(&plan.source, &config.client(&plan.source)?),
            Cluster::of(&plan.target, &config.client(&plan.target)?),
        ],
        None => {
            [(&plan.source, "SOURCE_ADDRESS"), (&plan.target, "TARGET_ADDRESS")].map(|(name, address)| {
                Cluster {
                    name: name.clone(),
                    bootstrap: address.into(),
                    service: "User:towpath".into(),
                    is_service_unknown: false,
                    readers: "towpath-link-diff".into(),
                    managed: None,
                }
            })
        }
    };
    add_admin_logins(&mut clusters, arguments);
    Ok(clusters)
}

fn add_admin_logins(clusters: &mut [Cluster; 2], arguments: &Arguments) {
    for (cluster, admin) in clusters.iter_mut().zip([&arguments.source_admin, &arguments.target_admin]) {
        if let Some(file) = admin {
            cluster.bootstrap += &format!(" --command-config {}", quoted(file));
        }
    }
}

/// An ACL on `*` matches every resource, and so ends `allow.everyone.if.no.acl.found` for the whole cluster.
/// The script must be safe to run as it is, so that command is a comment. `--apply` finds out how the cluster
/// is set up.
const WILDCARD_WARNING: &str = "# Run the next command only if allow.everyone.if.no.acl.found is false; otherwise it denies every \
                                application without ACLs.";

/// Only `--apply` reads the source's ACLs. The script's commands are comments, because they could grant more than
/// the source does.
const NOTHING_TO_COPY_WARNING: &str =
    "# Run the next commands only for a principal that has no ACLs to copy, such as a super user.";

fn script(plan: &Plan, clusters: &[Cluster; 2], arguments: &Arguments) -> Rendered {
    let grants = grants(plan, clusters, arguments);
    let mut lines = vec![format!(
        "# Permissions that family {} needs, by stage. A deny ACL overrides any of these.",
        plan.family
    )];
    lines.push("# With allow.everyone.if.no.acl.found=true, the first ACL on a resource (or on '*') denies all other users.".into());
    if arguments.config.is_none() {
        lines.push(
            "# With --config SERVICE_FILE, addresses and the service's principals are filled in.".into(),
        );
    }
    if grants.iter().any(|grant| grant.principal == SOMEBODY) {
        lines.push(format!(
            "# {SOMEBODY} is a placeholder for the consumers' principals: specify them with --consumer."
        ));
    }
    if grants.iter().any(|grant| grant.principal == SOME_PRODUCER) {
        lines.push(format!(
            "# {SOME_PRODUCER} is a placeholder for the producers' principals: specify them with --producer."
        ));
    }
    lines.push(
        "# --apply creates these ACLs, and adapts them to that setting and to the clusters' versions.".into(),
    );
    if arguments.transactional_ids.is_empty() {
        lines.push(
            "# Transactional producers need further ACLs: name their IDs with --transactional-id.".into(),
        );
    }
    if !arguments.kafka_target && arguments.forwarder.is_none() {
        lines.push(
            "# If the user in the broker's `sources:` is not the service's user, name it with --forwarder."
                .into(),
        );
    }
    if clusters.iter().any(|cluster| !cluster.bootstrap.contains(" --command-config ")) {
        lines.push(
            "# If a cluster requires authentication, add --source-admin or --target-admin PROPERTIES.".into(),
        );
    }
    let mut head = String::new();
    for stage in
        [Stage::Link, Stage::Redeploy, Stage::Move, Stage::Forwarding, Stage::Producers, Stage::Optional]
    {
        let when = match stage {
            Stage::Link => "Before `towpath link`",
            Stage::Redeploy => "Before consumers change bootstrap.servers",
            Stage::Move => "Before `towpath cutover`",
            Stage::Forwarding => "Before producers change bootstrap.servers",
            Stage::Producers => "Before `towpath cutover --producers`",
            Stage::Optional => "Optional",
        };
        for grant in grants.iter().filter(|grant| grant.stage() == stage) {
            let next = format!(
                "\n# {when}, on {}, for {}:",
                printable(&grant.cluster.name),
                printable(&grant.principal)
            );
            if head != next {
                lines.push(next.clone());
                head = next;
            }
            lines.push(grant.script_lines());
        }
        if stage == Stage::Link && !arguments.kafka_target {
            let [_, target] = clusters;
            lines.push(format!(
                "\n# If {}'s brokers enforce ACLs, add this to their configuration; ACLs cannot grant access to the link's private APIs.\n# link_principals: [\"{}\"]",
                printable(&target.name), printable(&target.service)
            ));
        }
    }
    if arguments.kafka_target && plan.offsets == Offsets::Identical {
        lines.push(format!("\n# Without the next permissions, {INEXACT_PADDING}."));
        lines.push("# They also allow changing every ACL, so --apply omits them.".into());
        for (side, cluster) in [Side::Source, Side::Target].into_iter().zip(clusters) {
            let grant = Grant {
                rights: vec![exact_padding_right(side)],
                cluster,
                principal: cluster.service.clone(),
            };
            lines.push(format!("# {} # {}", grant.command(), grant.purpose()));
        }
    }
    if plan.security == Security::Copy {
        lines.push(format!(
            "\n# `towpath link` copies the applications' ACLs to {} from {}.",
            printable(&plan.target),
            printable(&plan.source)
        ));
        let copied = copied_grants(plan, &clusters[1], arguments);
        if !copied.is_empty() {
            lines.push(NOTHING_TO_COPY_WARNING.into());
        }
        for grant in copied {
            lines.push(format!("# {} # {}", grant.command(), printable(&grant.purpose())));
        }
    }
    let document = json!({
        "family": plan.family,
        "grants": grants.iter().filter(|grant| !grant.has_placeholder()).map(Grant::document).collect::<Vec<_>>(),
        "link_principals": [clusters[1].service],
    });
    Rendered { text: lines.join("\n"), document, exit_code: exit::DONE }
}

fn grants<'a>(plan: &Plan, clusters: &'a [Cluster; 2], arguments: &Arguments) -> Vec<Grant<'a>> {
    let [source, target] = clusters;
    let at = |side| if side == Side::Source { source } else { target };
    let readers = [Side::Source, Side::Target].map(|side| at(side).readers_right(side));
    let mut grants = Vec::new();
    let optional = readers.into_iter().chain(readiness_rights());
    let optional = optional.chain(restart_rights(plan, arguments.kafka_target));
    let optional = optional.chain(seat_rights(plan, arguments.kafka_target));
    let optional = optional.chain(claim_rights(arguments.kafka_target));
    for right in rights(plan, arguments.kafka_target).into_iter().chain(optional) {
        // Alter on the cluster lets its holder grant itself everything, so it is printed only on request.
        if (right.condition != Condition::DenyDirect || arguments.deny_direct)
            && is_grantable(&right, at(right.side).managed)
        {
            let cluster = at(right.side);
            add(&mut grants, right, cluster, &cluster.service);
        }
    }
    let forwarder = arguments.forwarder.as_ref().unwrap_or(&source.service);
    if !arguments.kafka_target {
        for right in forwarding_rights(&plan.topics).into_iter().chain(rolling_rights(plan)) {
            add(&mut grants, right, source, forwarder);
        }
    }
    let purpose = "write as an idempotent producer; unused from Kafka 2.8 on";
    let stage = if arguments.kafka_target { Stage::Producers } else { Stage::Forwarding };
    for principal in
        BTreeSet::from([&source.service, forwarder]).into_iter().filter(|_| !plan.topics.is_empty())
    {
        let right = Right::new(stage, Resource::Cluster, &[Operation::IdempotentWrite], purpose);
        add(&mut grants, Right { condition: Condition::OldSource, ..right }, source, principal);
    }
    let of_id = |id: &String| transactional_producer_rights(id, FORWARDED_ID_INFIX, arguments.kafka_target);
    let listed = plan.groups.iter().flat_map(|group| &group.transactional_ids);
    for right in arguments.transactional_ids.iter().chain(listed).filter_map(|id| of_id(id).1) {
        add(&mut grants, right, source, forwarder);
    }
    for (principal, right) in application_rights(plan, arguments) {
        // The consumers already run on the source, so they have their ACLs there.
        if !is_copied(plan, &right) && (principal, right.side) != (SOMEBODY, Side::Source) {
            let cluster = at(right.side);
            add(&mut grants, right, cluster, principal);
        }
    }
    grants
}

/// What --consumer and --producer get from `security: copy`, if the source has ACLs for them.
fn copied_grants<'a>(plan: &Plan, target: &'a Cluster, arguments: &Arguments) -> Vec<Grant<'a>> {
    let mut grants = Vec::new();
    for (principal, right) in application_rights(plan, arguments) {
        if is_copied(plan, &right) && ![SOMEBODY, SOME_PRODUCER].contains(&principal) {
            add(&mut grants, right, target, principal);
        }
    }
    grants
}

/// What the consumers and producers need, each with its principal or a placeholder.
fn application_rights<'a>(plan: &Plan, arguments: &'a Arguments) -> Vec<(&'a str, Right)> {
    let of_id = |id: &String| transactional_producer_rights(id, FORWARDED_ID_INFIX, arguments.kafka_target);
    let mut of_applications: Vec<(&str, Right)> = Vec::new();
    for side in [Side::Source, Side::Target] {
        for principal in named_or(&arguments.consumers, SOMEBODY) {
            let needed = plan.groups.iter().flat_map(|group| consumer_rights(plan, group, side));
            // Several groups read one topic.
            let mut known = BTreeSet::new();
            let needed = needed.filter(|right| {
                known.insert((right.stage, right.resource.clone(), right.operations.clone()))
            });
            of_applications.extend(needed.map(|right| (principal, right)));
        }
    }
    for principal in named_or(&arguments.producers, SOME_PRODUCER) {
        of_applications.extend(arguments.transactional_ids.iter().map(|id| (principal, of_id(id).0)));
        of_applications.extend(
            producer_rights(plan, arguments.kafka_target).into_iter().map(|right| (principal, right)),
        );
    }
    of_applications
}

/// Whether `security: copy` gives an application this permission. It copies the ACLs of mirrored topics, and
/// of the plan's groups and their transactional IDs.
fn is_copied(plan: &Plan, right: &Right) -> bool {
    let is_known = match &right.resource {
        Resource::Topic(name) => plan.mirrors(name) || plan.uses.contains(name),
        _ => right.condition != Condition::Transactions,
    };
    is_known && right.side == Side::Target && plan.security == Security::Copy
}

fn named_or<'a>(principals: &'a [String], placeholder: &'a str) -> Vec<&'a str> {
    if principals.is_empty() { vec![placeholder] } else { principals.iter().map(String::as_str).collect() }
}

/// Adds a right to the command that can grant it too, or a command for it: each takes Kafka's tool seconds.
fn add<'a>(grants: &mut Vec<Grant<'a>>, right: Right, cluster: &'a Cluster, principal: &str) {
    let fits = |grant: &&mut Grant| {
        grant.principal == principal
            && grant.rights[0].is_granted_with(&right)
            && is_wildcard(&grant.rights[0]) == is_wildcard(&right)
    };
    match grants.iter_mut().find(fits) {
        Some(grant) => grant.rights.push(right),
        None => grants.push(Grant { rights: vec![right], cluster, principal: principal.to_owned() }),
    }
}

fn is_wildcard(right: &Right) -> bool {
    matches!(&right.resource, Resource::Topic(name) | Resource::Group(name) if name == "*")
}

impl Grant<'_> {
    fn has_placeholder(&self) -> bool {
        [SOMEBODY, SOME_PRODUCER].contains(&self.principal.as_str())
            || (self.cluster.is_service_unknown && self.principal == self.cluster.service)
    }

    fn stage(&self) -> Stage {
        self.rights[0].stage
    }

    /// Why the command is printed as a comment.
    fn warning(&self) -> Option<&'static str> {
        if self.has_placeholder() {
            return Some("# Replace the placeholder in the next command by a real principal.");
        }
        if self.rights[0].condition == Condition::ConsumerProtocol {
            return Some(
                "# Run the next command only for groups with group.protocol=consumer; tools before Kafka 4.0 reject it.",
            );
        }
        is_wildcard(&self.rights[0]).then_some(WILDCARD_WARNING)
    }

    fn purpose(&self) -> String {
        let mut purposes: Vec<&str> = self.rights.iter().map(|right| right.purpose.as_str()).collect();
        purposes.dedup();
        purposes.join("; ")
    }

    fn command(&self) -> String {
        let rights: Vec<&Right> = self.rights.iter().collect();
        grant_all(&rights, &self.cluster.bootstrap, &self.principal)
    }

    fn script_lines(&self) -> String {
        let line = format!("{} # {}", self.command(), printable(&self.purpose()));
        match self.warning() {
            Some(warning) => format!("{warning}\n# {line}"),
            None => line,
        }
    }

    fn document(&self) -> Value {
        json!({
            "stage": self.stage(), "condition": self.rights[0].condition,
            "side": self.rights[0].side, "cluster": self.cluster.name,
            "principal": self.principal, "purpose": self.purpose(), "command": self.command(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_a_type_and_a_name() {
        for valid in ["User:ann", "User:*", "User:CN=a,O=b c", "Group:x", "User:spiffe://shop/ranker"] {
            assert_eq!(parse_principal(valid).unwrap(), valid);
        }
        for invalid in ["rank=User:X", "ranker", "User:", ":ann", ""] {
            assert!(parse_principal(invalid).is_err(), "{invalid}");
        }
    }

    fn printed(plan: &str, config: Option<&str>, consumers: &[&str]) -> Rendered {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("plan.yaml");
        std::fs::write(&file, plan).unwrap();
        let config = config.map(|text| {
            let file = folder.path().join("service.yaml");
            std::fs::write(&file, text).unwrap();
            file
        });
        let consumers = consumers.iter().map(|name| name.to_string()).collect();
        let (source_admin, target_admin) = (None, Some("admin's.properties".to_owned()));
        run(&Arguments {
            kafka_target: false,
            files: vec![file],
            apply: false,
            deny: false,
            dry_run: false,
            config,
            group: None,
            consumers,
            producers: Vec::new(),
            transactional_ids: vec!["till".into(), "shop-*".into()],
            forwarder: None,
            deny_direct: false,
            source_admin,
            target_admin,
            talk: Talk { service: String::new(), ca: None, token: None, json: false },
        })
        .unwrap()
    }

    const PLAN: &str =
        "family: views\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [ranker, archive]\n";
    const SERVICE: &str = "clusters:\n  legacy:\n    bootstrap: kafka-1:9093\n    security: { protocol: SASL_SSL, \
                           sasl: { mechanism: PLAIN, username: link, password: \"env:UNSET\" } }\n  \
                           towpath: { bootstrap: \"127.0.0.1:9092\" }\nstore: memory://\ndata: /tmp\n";

    #[test]
    fn the_commands_of_each_stage_are_a_script_for_both_clusters() {
        let rendered = printed(PLAN, Some(SERVICE), &["User:ranker"]);
        for line in rendered.text.lines().filter(|line| !line.is_empty()) {
            assert!(
                line.starts_with("# ") || line.starts_with("kafka-acls.sh --bootstrap-server "),
                "{line}"
            );
        }
        insta::assert_snapshot!(rendered.text);
    }

    #[test]
    fn a_worker_gets_the_topics_but_not_the_groups() {
        let (worker, _) = SERVICE.split_once("store:").unwrap();
        let text = printed(PLAN, Some(worker), &[]).text;
        assert!(text.contains("'User:link' --operation Write --topic 'views'"), "{text}");
        assert!(text.contains("link_principals"), "{text}");
        assert!(!text.contains("ranker") && !text.contains("Alter"), "{text}");
    }

    #[test]
    fn a_named_application_that_may_have_no_acls_to_copy_gets_its_commands_as_comments() {
        let text = printed(&format!("{PLAN}security: copy\n"), Some(SERVICE), &["User:admin"]).text;
        let (_, commands) = text.split_once(NOTHING_TO_COPY_WARNING).unwrap();
        assert!(commands.contains("--topic") && commands.contains("--group"), "{commands}");
        for line in commands.trim().lines() {
            assert!(line.starts_with("# kafka-acls.sh "), "{line}");
            assert!(line.contains("127.0.0.1:9092") && line.contains("User:admin"), "{line}");
        }
    }

    #[test]
    fn where_security_is_copied_the_consumers_need_no_command_at_the_target() {
        let rendered = printed(&format!("{PLAN}security: copy\n"), None, &[]);
        let grants = rendered.document["grants"].as_array().unwrap();
        assert!(!rendered.text.contains(SOMEBODY), "{}", rendered.text);
        assert!(grants.iter().all(|grant| grant["principal"] == "User:towpath"), "{grants:#?}");
        let alters = |grant: &Value| {
            grant["command"].as_str().unwrap().contains("--operation Alter --operation Describe --cluster")
        };
        assert!(grants.iter().any(alters), "{grants:#?}");
        assert!(
            rendered.text.contains("`towpath link` copies the applications' ACLs to towpath from legacy"),
            "{}",
            rendered.text
        );
    }
}
