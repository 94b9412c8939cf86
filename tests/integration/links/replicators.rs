//! MirrorMaker 2 writes to a mirror topic of the bundled broker.

use kafka_protocol::ResponseError;
use towpath_env::Env;
use towpath_linker::status;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::own_writes::{first_partition, forwarding};
use super::{FAMILY, LIMIT};

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_whose_offsets_are_not_linked_cannot_write_to_the_source_through_the_target() {
    let (sides, source, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    create_topic(&target, NewTopic::new("mm2-offsets.old.internal", 1)).await.unwrap();
    let before = ends(&source, "views").await.unwrap();
    let config = target.config().clone().with_client_id("connector-producer-MirrorSourceConnector-0");
    let mirror_maker = Client::connect(config, Env::real()).await.unwrap();
    let error = produce(&mirror_maker, &first_partition(), 1).await.unwrap_err();
    let expected = format!("views-0: produce: error {} ", ResponseError::PolicyViolation.code());
    assert!(error.to_string().starts_with(&expected), "{error}");
    assert_eq!(ends(&source, "views").await.unwrap(), before);
    produce(&target, &first_partition(), 1).await.unwrap();

    let running = sides.service.family(FAMILY).unwrap();
    let names_flow = |alarm: &String| alarm.contains("exclude the topic from that flow of MirrorMaker 2");
    let is_raised = async || Ok(status::family(&running).alarms.iter().any(names_flow).then_some(()));
    wait::until("the alarm", LIMIT, is_raised).await.unwrap();
    sides.stop().await;
}
