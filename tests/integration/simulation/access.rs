//! Administrators change ACLs between producer moves and crashes of the service. The target must never allow a
//! principal to write unless the source has allowed that at some time.

use std::collections::BTreeSet;

use futures::FutureExt;
use serde_json::{from_value, json};
use towpath_broker::BrokerConfig;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::{add_acls, list_acls, remove_acls};
use towpath_plans::Side;
use towpath_plans::acls::{ANONYMOUS, Acl, EVERYBODY, Operation, ResourceType};
use towpath_plans::transition::MoveKind;
use towpath_wire::client::{Client, ClientConfig};

use crate::commands::Command;
use crate::daemons::{active_host, call};
use crate::estate::{FAMILY, INPUT};
use crate::history::note;
use crate::operator::Operator;
use crate::runner::Runner;
use crate::seed::{below, choose, is_named, one_in};
use crate::{faults, network, world};

const PRINCIPALS: [&str; 4] = ["User:shop", "User:ann", "User:eve", EVERYBODY];
const CHANGES_PER_PHASE: usize = 10;

#[derive(Debug)]
struct AclChanges;

pub fn is_selected() -> bool {
    is_named(&AclChanges)
}

/// The simulated clients and the service do not log in, and no ACL applies to them.
pub fn configure(config: &mut BrokerConfig) {
    if is_selected() {
        config.authorizer = from_value(json!("acls")).unwrap();
        config.super_users = from_value(json!([ANONYMOUS])).unwrap();
        config.link_principals = config.super_users.clone();
    }
}

pub fn extend_plan(plan: &mut String) {
    if is_selected() {
        plan.push_str("security: copy\n");
    }
}

pub async fn run(operator: &mut Operator) {
    faults::mark_struck();
    let source = connect(Side::Source).await;
    let target = connect(Side::Target).await;
    let mut ever_allowed = BTreeSet::new();
    operator.deployments.stop_producer().await;
    for verb in [MoveKind::Cutover, MoveKind::Rollback] {
        Command::MoveProducers(verb).repeat_until_done().await;
        for _ in 0..CHANGES_PER_PHASE {
            let acl = write(choose(&PRINCIPALS), one_in(2));
            let side = if acl.allows && one_in(4) { Side::Target } else { Side::Source };
            note(format_args!("the administrator changes the {side}: {acl}"));
            if side == Side::Target {
                remove_acls(&target, side, &[acl]).await.unwrap();
            } else if list_acls(&source, side).await.unwrap().unwrap().contains(&acl) {
                remove_acls(&source, side, &[acl]).await.unwrap();
            } else {
                add_acls(&source, side, &[acl]).await.unwrap();
            }
            ever_allowed.extend(writers(&source, Side::Source).await);
            tokio::join!(compare(), crash_sometimes());
            let allowed = writers(&target, Side::Target).await;
            assert!(allowed.is_subset(&ever_allowed), "the link has widened access to {allowed:?}");
        }
        // Deny ACLs that lock the producers out of the source would block their rollback.
        let denials = PRINCIPALS.map(|principal| write(principal, false));
        remove_acls(&source, Side::Source, &denials).await.unwrap();
        ever_allowed.extend(writers(&source, Side::Source).await);
    }
}

async fn compare() {
    call(|service| {
        async move {
            if let Ok(running) = service.family(FAMILY) {
                running.access.as_ref().unwrap().sync().await;
            }
        }
        .boxed()
    })
    .await;
}

async fn crash_sometimes() {
    if one_in(8) {
        world::sleep(below(100)).await;
        world::restart(active_host(), 500);
        world::sleep(6_000).await;
    }
}

fn write(principal: &str, allows: bool) -> Acl {
    Acl { allows, ..Acl::allowing(principal, Operation::Write, (ResourceType::Topic, INPUT)) }
}

async fn writers(cluster: &Cluster, side: Side) -> BTreeSet<&'static str> {
    let acls = list_acls(cluster, side).await.unwrap().unwrap();
    let has = |principal: &str, allows| {
        acls.contains(&write(principal, allows)) || acls.contains(&write(EVERYBODY, allows))
    };
    PRINCIPALS.into_iter().filter(|principal| has(principal, true) && !has(principal, false)).collect()
}

async fn connect(side: Side) -> Cluster {
    let config = ClientConfig::plaintext(network::address(side));
    let client = Client::connect(config.clone(), world::env()).await.unwrap();
    Cluster { name: side.to_string(), id: client.cluster_id(), config, client }
}

#[test]
fn changes_of_acls_never_widen_access() {
    let runner = Runner::new("AclChanges,Single,Idempotent,Held,Eager,Commands,Nothing", "");
    towpath_env::simulation::sample(0..4).for_each(|seed| runner.assert_pass(seed..seed + 1));
}
