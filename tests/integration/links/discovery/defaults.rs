//! The source's brokers retain records for longer than Kafka does by default.

use towpath_api::Request;
use towpath_broker::BrokerConfig;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, FAMILY, TOPIC, assert_done, partition, request, topic};
use towpath_tests::mirroring::produce;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, alter_configs, create_topic, describe_topic_configs,
};

use super::commands::discover;

const MONTH_MS: &str = "2592000000";

async fn retain_for_a_month(cluster: &Cluster) {
    let broker = ConfigResource::Broker(cluster.client.brokers()[0].id);
    let change = ConfigChange::Set("log.retention.ms".into(), MONTH_MS.into());
    alter_configs(&cluster.client, &broker, &[change]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bundled_broker_gets_the_default_retention_of_the_source_and_keeps_it() {
    let estate = Estate::start(&[]).await;
    retain_for_a_month(&estate.source).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.commit(1).await;
    let folder = estate.folder.path();
    discover(folder, &format!("--bootstrap {} --sample 1ms --plans plans", estate.source.address)).await;
    let written = std::fs::read_to_string(folder.join("plans/setup/broker.yaml")).unwrap();
    for (file, is_new) in [(written.clone(), true), (written.replace(MONTH_MS, "1000"), false)] {
        let config = BrokerConfig { listeners: Vec::new(), ..serde_saphyr::from_str(&file).unwrap() };
        let bundled = Cluster::without_proxy(&folder.join("bundled"), config).await;
        if is_new {
            create_topic(&bundled.client, topic(&[])).await.unwrap();
        }
        let described = describe_topic_configs(&bundled.client, &[TOPIC]).await.unwrap();
        assert_eq!(described[TOPIC].as_ref().unwrap()["retention.ms"].value.as_deref(), Some(MONTH_MS));
        bundled.stop().await;
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_names_a_topic_whose_history_depends_on_an_override_of_the_link() {
    let estate = Estate::start(&[]).await;
    retain_for_a_month(&estate.source).await;
    estate.link().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let warning = async || {
        let dry_run = Request { dry_run: true, ..request() };
        let ended = estate.service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await;
        ended.steps.into_iter().map(|step| step.text).find(|text| text.contains("the history of views"))
    };
    let text = warning().await.unwrap();
    assert!(text.contains(": retention.ms=2592000000 (default: 604800000); fix: "), "{text}");
    retain_for_a_month(&estate.target).await;
    assert_eq!(warning().await, None);
    estate.stop().await;
}
