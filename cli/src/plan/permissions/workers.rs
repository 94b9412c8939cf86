//! `plan permissions` with a worker's file: the ACLs of a worker that does not use the service's logins.

use anyhow::Result;
use serde_json::json;
use towpath_api::exit;
use towpath_env::Problem;
use towpath_linker_base::config::WorkerConfig;
use towpath_plans::discovery::printable;
use towpath_plans::gates::worker_rights;
use towpath_plans::{Plan, Side};

use super::{Arguments, Cluster, add, add_admin_logins};
use crate::rendered::Rendered;

pub(super) fn script(plans: &[Plan], config: &WorkerConfig, arguments: &Arguments) -> Result<Rendered> {
    if arguments.apply || arguments.deny {
        let message = "--apply and --deny need the service's configuration, but this file has no `store`";
        return Err(
            Problem::new(message, "for a worker, omit the option and run the printed commands").into()
        );
    }
    let clients = config.clients();
    let cluster = |name: &str| match clients.get(name) {
        Some(client) => Ok(Cluster::of(name, client)),
        None => Err(Problem::new(format!("the worker lacks cluster {name}"), "add it under `clusters:`")),
    };
    let mut lines = vec![
        "# The configuration has no `store`, so these are the permissions of a worker.".to_owned(),
        "# With allow.everyone.if.no.acl.found=true, a resource's first ACL denies all others.".to_owned(),
    ];
    let mut documents = Vec::new();
    for plan in plans {
        let mut clusters = [cluster(&plan.source)?, cluster(&plan.target)?];
        add_admin_logins(&mut clusters, arguments);
        let [source, target] = &clusters;
        let mut rights = worker_rights(plan, arguments.kafka_target);
        rights.extend([source.readers_right(Side::Source), target.readers_right(Side::Target)]);
        let mut grants = Vec::new();
        for right in rights {
            let cluster = if right.side == Side::Source { source } else { target };
            add(&mut grants, right, cluster, &cluster.service);
        }
        lines.push(format!("\n# Family {}:", plan.family));
        for grant in grants {
            lines.push(grant.script_lines());
            if !grant.has_placeholder() {
                documents.push(grant.document());
            }
        }
        if !arguments.kafka_target {
            lines.push(format!(
                "# If {}'s brokers enforce ACLs, add \"{}\" to their link_principals.",
                printable(&target.name),
                printable(&target.service)
            ));
        }
    }
    let document = json!({ "grants": documents });
    Ok(Rendered { text: lines.join("\n"), document, exit_code: exit::DONE })
}
