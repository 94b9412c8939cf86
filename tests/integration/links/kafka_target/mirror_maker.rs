//! MirrorMaker 2 copies topics to the source, or from it.

use rdkafka::producer::{FutureProducer, FutureRecord};
use towpath_api::Request;
use towpath_linker::status;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::{Estate, FAMILY, LIMIT, assert_done, request};

/// Creates the topic with one record.
async fn produce_key(cluster: &Cluster, topic: &str, key: &[u8]) {
    create_topic(&cluster.client, NewTopic::new(topic, 1)).await.unwrap();
    let producer: FutureProducer =
        rdkafka::ClientConfig::new().set("bootstrap.servers", cluster.address.to_string()).create().unwrap();
    producer.send(FutureRecord::to(topic).key(key).payload(r#"{"offset":7}"#), LIMIT).await.unwrap();
}

/// A restart makes the service list both clusters at once.
async fn assert_alarm_after_restart(estate: Estate, part: &str) -> Estate {
    let estate = estate.restarted().await;
    let running = estate.service.family(FAMILY).unwrap();
    let is_raised =
        async || Ok(status::family(&running).alarms.iter().any(|it| it.contains(part)).then_some(()));
    wait::until(part, LIMIT, is_raised).await.unwrap();
    estate
}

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
    create_topic(&estate.source.client, NewTopic::new("orders", 1)).await.unwrap();
    let key = r#"["eu->us.MirrorSourceConnector",{"topic":"orders","cluster":"eu","partition":0}]"#;
    produce_key(&estate.source, offsets, key.as_bytes()).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_from_the_source_to_the_target_raises_an_alarm_and_its_topics_cannot_be_linked() {
    let estate = Estate::start(&[]).await;
    estate.link().await;
    create_topic(&estate.source.client, NewTopic::new("mm2-offset-syncs.new.internal", 1)).await.unwrap();
    create_topic(&estate.target.client, NewTopic::new("mm2-offsets.idle.internal", 1)).await.unwrap();
    let estate =
        assert_alarm_after_restart(estate, "copies topics of the source to new; if that is the target").await;

    let key = r#"["MirrorSourceConnector",{"cluster":"old","partition":0,"topic":"views"}]"#;
    produce_key(&estate.target, "_connect-offsets", key.as_bytes()).await;
    let written = "MirrorMaker 2 has written views on the target";
    let estate = assert_alarm_after_restart(estate, written).await;
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [views]\n");
    let rejected = estate.service.check("plan.yaml", &plan, &[]).await.err();
    assert!(format!("{rejected:?}").contains(written), "{rejected:?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_that_copies_a_planned_topic_to_a_third_cluster_blocks_the_completion() {
    let estate = Estate::start(&[]).await;
    produce_key(&estate.source, "mm2-offset-syncs.dr.internal", b"\0\x05views\0\0\0\0").await;
    produce_key(&estate.source, "mm2-offset-syncs.lab.internal", b"\0\x05carts\0\0\0\0").await;
    assert_done(&estate.try_link_groups(&[]).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    for (accept, is_blocked) in [(vec![], true), (vec![Risk::Reader.of("mm2:dr")], false)] {
        let dry_run = Request { dry_run: true, accept, ..request() };
        let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
        let obstacles = operation.ended().await.problem.unwrap_or_default();
        assert_eq!(obstacles.contains("may copy these topics from legacy to dr"), is_blocked, "{obstacles}");
        assert!(!obstacles.contains("to lab"), "{obstacles}");
    }
    estate.stop().await;
}

async fn warnings_of_check(estate: &Estate) -> String {
    let plan = format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [views]\n");
    estate.service.check("plan.yaml", &plan, &[]).await.unwrap().warnings.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_offsets_of_any_name_are_reported_and_only_a_complete_sample_is_shared() {
    let estate = Estate::start(&[]).await;
    create_topic(&estate.source.client, NewTopic::new("eu.checkpoints.internal", 1)).await.unwrap();
    produce_key(&estate.source, "connect-offsets", b"[]").await;
    // The third check uses the sample of the second.
    for (is_denied, is_reported) in [(true, true), (false, false), (true, false)] {
        estate.source.rules.lock().denies_fetches = is_denied;
        let warnings = warnings_of_check(&estate).await;
        assert_eq!(warnings.contains("connect-offsets cannot be read"), is_reported, "{warnings}");
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn link_and_complete_report_that_a_source_may_hide_its_flows() {
    let estate = Estate::start(&[]).await;
    assert_done(&estate.try_link_groups(&[]).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let note = "flows of MirrorMaker 2 may have been missed";
    for is_hidden in [false, true] {
        estate.source.rules.lock().denies_unknown_topics = is_hidden;
        assert_eq!(warnings_of_check(&estate).await.contains(note), is_hidden);
        let dry_run = Request { dry_run: true, ..request() };
        let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
        let ended = operation.ended().await;
        assert_eq!(ended.steps.iter().any(|step| step.text.contains(note)), is_hidden, "{ended:#?}");
    }
    estate.stop().await;
}
