//! `security: copy` copies the quotas of a family's users.

use std::collections::BTreeMap;

use serde_json::json;
use towpath_api::exit;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{QuotaEntity, alter_client_quotas, describe_client_quotas};

use crate::estate::{LIMIT, request};
use crate::printed_permissions::estate::{Acl, FAMILY, RestrictedService, bundled, forwarding_to};

const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";

fn user(name: Option<&str>) -> QuotaEntity {
    QuotaEntity([("user".to_owned(), name.map(str::to_owned))].into())
}

async fn set(cluster: &Client, entity: QuotaEntity, key: &str, limit: f64) {
    let changes = [(entity, [(key.to_owned(), Some(limit))].into())].into();
    assert!(alter_client_quotas(cluster, &changes).await.unwrap().values().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_of_the_familys_users_are_added_and_a_missing_permission_is_only_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let (at_source, source) = bundled(folder.path(), "source", json!({})).await;
    let (at_target, target) = bundled(folder.path(), "target", forwarding_to(folder.path(), &source)).await;
    let estate = RestrictedService::start(folder.path(), source, target, false, "").await;
    let mut till = user(Some("shop"));
    till.0.insert("client-id".into(), Some("till".into()));
    for entity in [user(Some("shop")), till.clone(), user(Some("stranger")), user(None)] {
        set(&estate.source.admin, entity, PRODUCE, 5e7).await;
    }
    set(&estate.source.admin, user(Some("shop")), CONSUME, 6e7).await;
    set(&estate.target.admin, user(Some("shop")), CONSUME, 9e7).await;
    let on_cluster = |side, operation| Acl {
        side,
        principal: "User:towpath".into(),
        allows: true,
        operation,
        kind: ResourceType::Cluster,
        name: "kafka-cluster".into(),
    };
    estate.add([&on_cluster(Side::Target, Operation::Alter)]).await;

    let plan = format!("{}security: copy\n", estate.plan);
    let linked = estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
    let access = || status::family(&estate.service.family(FAMILY).unwrap()).access.unwrap();
    for needed in [
        on_cluster(Side::Source, Operation::DescribeConfigs),
        on_cluster(Side::Target, Operation::DescribeConfigs),
        on_cluster(Side::Target, Operation::AlterConfigs),
    ] {
        let is_advised = async || {
            let seen = access();
            let alarms = status::family(&estate.service.family(FAMILY).unwrap()).alarms;
            assert!(!alarms.concat().contains("quota"), "{alarms:?}");
            let warning = seen.quota_problem.unwrap_or_default();
            Ok((warning.contains("quotas are not copied")
                && estate.changes_in(&warning).added.contains(&needed))
            .then_some(()))
        };
        wait::until("the warning", LIMIT, is_advised)
            .await
            .unwrap_or_else(|_| panic!("{needed:?}: {:?}", access()));
        estate.add([&needed]).await;
    }
    let seen = wait::until("the copy", LIMIT, async || {
        Ok(Some(access()).filter(|seen| seen.quota_problem.is_none()))
    });
    let different = seen.await.unwrap().different_quotas;
    assert_eq!(
        different,
        ["consumer_byte_rate of user=shop is 60000000 on the source and 90000000 on the target"]
    );
    let of_shop = [(CONSUME.to_owned(), 9e7), (PRODUCE.to_owned(), 5e7)].into();
    let expected =
        BTreeMap::from([(user(Some("shop")), of_shop), (till, [(PRODUCE.to_owned(), 5e7)].into())]);
    assert_eq!(describe_client_quotas(&estate.target.admin).await.unwrap(), expected);

    // Only a quota differs, and the service may change nothing on the target cluster.
    estate
        .remove(
            &[Operation::Alter, Operation::AlterConfigs].map(|operation| on_cluster(Side::Target, operation)),
        )
        .await;
    set(&estate.source.admin, user(Some("shop")), "request_percentage", 500.0).await;
    let linked = estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
    estate.service.close().await;
    at_target.stop().await;
    at_source.stop().await;
}
