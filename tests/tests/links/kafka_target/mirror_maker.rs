//! A source that MirrorMaker 2 feeds from a third cluster.

use rdkafka::producer::{FutureProducer, FutureRecord};
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::{Estate, FAMILY, LIMIT};

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_with_a_remote_topic_needs_the_offsets_of_mirror_maker() {
    let estate = Estate::start(&[]).await;
    for topic in ["eu.orders", "mm2-offsets.eu.internal"] {
        create_topic(&estate.source.client, NewTopic::new(topic, 1)).await.unwrap();
    }
    for (keys, is_rejected) in [
        ("topics: [eu.orders]", true),
        ("topics: [eu.orders, mm2-offsets.eu.internal]", false),
        ("topics: [eu.orders]\nignored_topics: [mm2-offsets.eu.internal]", false),
        ("topics: [views]", false),
    ] {
        let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ngroups: []\n{keys}\n");
        let error = estate.service.check("plan.yaml", &plan, &[]).await.err();
        assert_eq!(error.is_some(), is_rejected, "{keys}: {error:?}");
        assert_eq!(format!("{error:?}").contains("would copy every record again"), is_rejected);
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_keeps_its_name_needs_the_offsets_of_mirror_maker_too() {
    let estate = Estate::start(&[]).await;
    let offsets = "mirrormaker2-cluster-offsets";
    for topic in ["orders", offsets] {
        create_topic(&estate.source.client, NewTopic::new(topic, 1)).await.unwrap();
    }
    let producer: FutureProducer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", estate.source.address.to_string())
        .create()
        .unwrap();
    let key = r#"["eu->us.MirrorSourceConnector",{"topic":"orders","cluster":"eu","partition":0}]"#;
    producer.send(FutureRecord::to(offsets).key(key).payload(r#"{"offset":7}"#), LIMIT).await.unwrap();
    for (topics, is_rejected) in
        [("orders", true), ("orders, mirrormaker2-cluster-offsets", false), ("views", false)]
    {
        let plan =
            format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ngroups: []\ntopics: [{topics}]\n");
        let error = estate.service.check("plan.yaml", &plan, &[]).await.err();
        assert_eq!(error.is_some(), is_rejected, "{topics}: {error:?}");
        assert_eq!(format!("{error:?}").contains("would copy every record again"), is_rejected);
    }
    estate.stop().await;
}
