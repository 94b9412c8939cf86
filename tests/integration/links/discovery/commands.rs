//! Runs `towpath`, and the `kafka-acls.sh` commands that it prints.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use towpath_api::Discovery;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_tests::clients::built;
use towpath_tests::process::output_of;
use towpath_tests::wait;
use towpath_wire::client::{Client, To};

const LIMIT: Duration = Duration::from_secs(120);

/// The standard output of a command that succeeds.
pub async fn towpath(folder: &Path, arguments: &str) -> Result<String> {
    let mut command = Command::new(built("towpath")?);
    command.current_dir(folder).args(arguments.split(' '));
    output_of(arguments, command, LIMIT).await
}

pub async fn discover(folder: &Path, arguments: &str) -> Discovery {
    serde_json::from_str(&towpath(folder, &format!("discover --json --rate 1000 {arguments}")).await.unwrap())
        .unwrap()
}

/// Adds the ACLs that `kafka-acls.sh --add` would add for these arguments, and waits until the broker has
/// them.
pub async fn add_acls(admin: &Client, arguments: &str) {
    let words: Vec<&str> = arguments.split(' ').map(|word| word.trim_matches('\'')).collect();
    let values = |flag: &str| -> Vec<&str> {
        words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1]).collect()
    };
    let text = |value: &str| StrBytes::from_string(value.to_owned());
    let mut resources =
        Vec::from_iter(words.contains(&"--cluster").then_some((ResourceType::Cluster, "kafka-cluster")));
    for kind in [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId] {
        resources.extend(values(&format!("--{kind}")).into_iter().map(|name| (kind, name)));
    }
    let mut creations = Vec::new();
    for (flag, permission_type) in [("--deny-principal", 2), ("--allow-principal", 3)] {
        for principal in values(flag) {
            for operation in values("--operation") {
                creations.extend(resources.iter().map(|&(kind, name)| {
                    AclCreation::default()
                        .with_resource_type(kind as i8)
                        .with_resource_name(text(name))
                        .with_resource_pattern_type(if words.contains(&"prefixed") { 4 } else { 3 })
                        .with_principal(text(principal))
                        .with_host(text(values("--deny-host").first().unwrap_or(&"*")))
                        .with_operation(Operation::from_name(operation).unwrap() as i8)
                        .with_permission_type(permission_type)
                }));
            }
        }
    }
    let last = creations.last().unwrap_or_else(|| panic!("no ACL in: {arguments}")).clone();
    let response = admin.send(To::Any, CreateAclsRequest::default().with_creations(creations)).await.unwrap();
    assert!(response.results.iter().all(|result| result.error_code == 0), "{arguments}: {response:?}");
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(last.resource_type)
        .with_resource_name_filter(Some(last.resource_name))
        .with_pattern_type_filter(last.resource_pattern_type)
        .with_principal_filter(Some(last.principal))
        .with_host_filter(None)
        .with_operation(last.operation)
        .with_permission_type(last.permission_type);
    let listed = wait::until("the ACLs to be listed", LIMIT, async || {
        Ok(admin.send(To::Any, request.clone()).await?.resources.first().map(drop))
    });
    listed.await.unwrap();
}

/// Scans and runs the printed commands until nothing is hidden. A topic must be visible before its other
/// permissions are checked.
pub async fn grant_what_is_printed(admin: &Client, folder: &Path, arguments: &str) -> Discovery {
    for _ in 0..2 {
        let gaps = discover(folder, arguments).await.inventory.gaps;
        for gap in gaps.iter().filter(|gap| gap.fix.starts_with("kafka-acls.sh")) {
            add_acls(admin, &gap.fix).await;
        }
    }
    let found = discover(folder, arguments).await;
    assert_eq!(found.inventory.gaps, []);
    found
}
