//! A family that has moved from A to B moves on to C, with the same store, plan and cluster names.

use std::process::Command;

use anyhow::Result;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_linker::http::Api;
use towpath_linker::producers::Direct;
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::clients::built;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{
    Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, partition, request, serve, topic,
};
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::process::output_of;
use towpath_wire::client::admin::{create_topic, delete_records, offset_fetch_all};

async fn towpath(estate: &Estate, arguments: &str) -> Result<String> {
    let socket = TcpListener::bind("127.0.0.1:0").await?;
    let mut command = Command::new(built("towpath")?);
    command.args(arguments.split(' ')).current_dir(estate.folder.path());
    command.env("TOWPATH_SERVICE", format!("http://{}", socket.local_addr()?));
    let registry = prometheus::Registry::new();
    let api = Api::new(estate.service.config(), &registry, |_| Box::pin(async { Ok(Ok(String::new())) }))?;
    let stop = CancellationToken::new();
    let _stop_on_return = stop.clone().drop_guard();
    tokio::spawn(api.serve(estate.service.clone(), socket, stop));
    output_of("towpath", command, LIMIT).await
}

fn write_plan(estate: &Estate, scanned: &Cluster) {
    let plan = format!(
        "# Proposed by `towpath discover` for cluster {}.\n\
         family: {FAMILY}\nsource: legacy\ntarget: cluster\noffsets: translated\ntopics: [{TOPIC}]\n\
         groups: [{{ name: {GROUP}, pause_max: 20s }}]\ngates: {{ lag_max: 10m, uncompared_max: 10m }}\n",
        scanned.client.cluster_id()
    );
    std::fs::write(estate.folder.path().join("plan.yaml"), plan).unwrap();
}

async fn end_of(cluster: &Cluster) -> i64 {
    ends(&cluster.client, TOPIC).await.unwrap()[0]
}

/// The group has yet to consume the last `lag` records.
async fn migrate(estate: Estate, lag: i64) -> Estate {
    let end = end_of(&estate.source).await;
    estate.commit(end - lag).await;
    write_plan(&estate, &estate.source);
    towpath(&estate, "migrate plan.yaml --until linked").await.unwrap();
    assert!(estate.service.family(FAMILY).is_ok(), "`migrate` has not linked the plan");
    let estate = estate.restarted().await;
    estate.mirrored(Side::Source, end).await;
    estate.assert_equal().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    let service = &estate.service;
    let direct = Direct { accept: true, ..Direct::default() };
    let cutover = service.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await;
    assert_done(&cutover.unwrap().ended().await);
    let accepting = request().allowing(Risk::NoStop).allowing(Risk::Strays);
    assert_done(&service.complete_family(FAMILY, &accepting).await.unwrap().ended().await);
    let committed = offset_fetch_all(&estate.target.client, GROUP, false).await.unwrap();
    assert_eq!(committed[&partition()].offset, end_of(&estate.target).await - lag);
    estate
}

async fn migrate_twice(is_first_target_kafka: bool) {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("a"), true).await;
    let target = if is_first_target_kafka {
        Cluster::start(&folder.path().join("b"), true).await
    } else {
        Cluster::without_proxy(&folder.path().join("b"), source.forwarding_config()).await
    };
    create_topic(&source.client, topic(&[])).await.unwrap();
    // The deleted records give the two migrations different offset maps.
    produce(&source.client, &partition(), 5).await.unwrap();
    produce(&source.client, &partition(), 10).await.unwrap();
    delete_records(&source.client, &[(partition(), 5)]).await.unwrap();
    let service = serve(&folder, &source, &target).await;
    let first = Box::pin(migrate(Estate { source, target, service, folder }, 2)).await;
    write_plan(&first, &first.target);
    let with_old_config = towpath(&first, "migrate plan.yaml").await;

    let Estate { source: retired, target: source, service, folder } = first;
    service.close().await;
    drop(service);
    retired.stop().await;
    produce(&source.client, &partition(), 7).await.unwrap();
    let target = Cluster::start(&folder.path().join("c"), true).await;
    let service = serve(&folder, &source, &target).await;
    let second = Box::pin(migrate(Estate { source, target, service, folder }, 3)).await;
    assert_eq!(end_of(&second.target).await, 17);
    assert!(with_old_config.unwrap_err().to_string().contains("restart the service"));

    towpath(&second, "migrate plan.yaml").await.unwrap();
    assert!(second.service.family(FAMILY).is_err(), "a repeated command has begun a third migration");
    let plan = std::fs::read_to_string(second.folder.path().join("plan.yaml")).unwrap();
    let extended = plan.replace("topics: [", "topics: [carts, ");
    std::fs::write(second.folder.path().join("extended.yaml"), extended).unwrap();
    let error = towpath(&second, "migrate extended.yaml").await.unwrap_err().to_string();
    assert!(error.contains("cannot move what extended.yaml adds: carts"), "{error}");
    let report = towpath(&second, "evidence report --trust linker/signing-key.pub.pem").await.unwrap();
    for (name, equal) in [(format!("{FAMILY}@1").as_str(), "10"), (FAMILY, "17")] {
        let is_row = |line: &str| line.split_whitespace().take(3).eq([name, equal, "0"]);
        assert!(report.lines().any(is_row), "{report}");
        let verify = format!("evidence verify evidence/{name}.evidence --trust linker/signing-key.pub.pem");
        towpath(&second, &verify).await.unwrap();
    }
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_family_leaves_the_bundled_broker_and_each_migration_has_its_own_evidence() {
    Box::pin(migrate_twice(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_family_leaves_a_kafka_target_and_each_migration_has_its_own_evidence() {
    Box::pin(migrate_twice(true)).await;
}
