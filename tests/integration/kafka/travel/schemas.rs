//! The gate `schemas`, and `schemas: copy`.

use std::time::Duration;

use serde_json::{Value, json};
use towpath_env::Env;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, Headers};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use super::registry::{Registry, guid};
use super::server::Server;
use super::{Clusters, Towpath};
use crate::estate::LIMIT;

const GROUP: &str = "groups: [{ name: ranker, pause_max: 30s }]";
const CUTOVER: &str = "cutover views --accept-outage";
const DRY_RUN: &str = "cutover views --accept-outage --dry-run";

struct Registries {
    clusters: Clusters,
    towpath: Towpath,
    source: Server<Registry>,
    target: Server<Registry>,
}

impl Registries {
    /// The group `ranker` has a committed offset. Schema 1 belongs to another topic, and differs between the
    /// registries.
    async fn start() -> Registries {
        Registries::start_in("").await
    }

    /// `context` ends the URLs of both registries.
    async fn start_in(context: &str) -> Registries {
        let clusters = Clusters::start().await;
        let offset = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
        let offsets = [(TopicPartition::new("views", 0), offset)].into();
        offset_commit(&clusters.source.client, "ranker", &CommitAs::NonMember, &offsets).await.unwrap();
        let (source, target) =
            (Server::start(Registry::default()).await, Server::start(Registry::default()).await);
        source.model().add("views-dlq-value", 1, 1, avro("Failure"));
        target.model().add("payments-value", 1, 1, avro("Payment"));
        let registry = |server: &Server<Registry>| json!({ "schema_registry": clusters.rest(&format!("{}{context}", server.url)) });
        let towpath = clusters.serve(registry(&source), registry(&target)).await;
        Registries { clusters, towpath, source, target }
    }

    /// The record's key is an integer that begins like schema 1.
    async fn produce(&self, value: &[u8], headers: Headers<'_>) {
        let mut batch = BatchBuilder::new(0);
        batch.append(Env::real().now_ms(), Some(&20_000_000i64.to_be_bytes()), Some(value), headers);
        self.clusters.source.produce(batch).await;
    }

    /// More records than a sample reads.
    async fn produce_many(&self, id: u8) {
        for _ in 0..8 {
            self.produce(&[framed(id), vec![0; 600_000]].concat(), &[]).await;
        }
    }

    async fn until_target(&self, what: &str, holds: impl Fn(&Registry) -> bool) {
        wait::until(what, LIMIT, async || Ok(holds(&self.target.model()).then_some(()))).await.unwrap();
    }

    async fn until_copied(&self, subjects: &[&str]) {
        let of = |registry: &Registry| {
            let mut versions = registry.versions.clone();
            versions.retain(|(subject, _), _| subjects.contains(&subject.as_str()));
            (versions, registry.compatibility.clone())
        };
        let are_equal = async || Ok((of(&self.source.model()) == of(&self.target.model())).then_some(()));
        wait::until("the subjects to be copied", LIMIT, are_equal).await.unwrap();
    }
}

fn avro(name: &str) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": [] }).to_string() })
}

fn framed(id: u8) -> Vec<u8> {
    [&[0, 0, 0, 0, id], &b"contents"[..]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_is_blocked_until_each_schema_id_means_the_same_on_its_destination() {
    let estate = Registries::start().await;
    let Registries { towpath, source, target, .. } = &estate;
    source.model().add("views-value", 1, 7, avro("View"));
    estate.produce(&framed(7), &[]).await;
    towpath.link(GROUP, 0, &[]).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(CUTOVER, 3, &["lacks schema 7 of views", "schemas: copy"]).await;
    towpath.expect("cutover views --producers", 3, &["lacks schema 7 of views"]).await;
    target.model().add("refunds-value", 1, 7, avro("Refund"));
    towpath.expect(DRY_RUN, 3, &["another schema under id 7 of views"]).await;
    target.model().is_down = true;
    towpath.expect(DRY_RUN, 4, &["clusters.modern.schema_registry", "50001"]).await;
    target.model().is_down = false;
    let versions = std::mem::take(&mut source.model().versions);
    towpath.expect(DRY_RUN, 4, &["only the registry of modern knows schema 7 of views"]).await;
    source.model().versions = versions;

    // The subject and the formatting do not matter to a consumer.
    target.model().add(
        "refunds-value",
        1,
        7,
        json!({ "schema": r#"{ "name": "View", "type": "record", "fields": [] }"# }),
    );
    let says = ["1 schema id in all 1 record", "keys of views are taken for plain binary data"];
    towpath.expect(&format!("{DRY_RUN} --json"), 0, &says).await;
    towpath.expect(CUTOVER, 0, &[]).await;

    target.model().add("views-value", 1, 8, avro("OnlyOnTheTarget"));
    estate.produce(&framed(8), &[]).await;
    towpath.expect("rollback views --accept-outage", 3, &["registry of legacy lacks schema 8"]).await;
    towpath.expect("rollback views --accept-outage --accept-schemas", 0, &[]).await;
    towpath.expect("evidence list views --json", 0, &["(--accept schemas)"]).await;
    assert_eq!((source.model().changes, target.model().changes), (0, 0));
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subjects_are_copied_with_their_ids_and_followed_until_the_family_ends() {
    const SUBJECTS: [&str; 3] = ["money", "shop.Click", "views-value"];
    let estate = Registries::start().await;
    let Registries { towpath, source, target, .. } = &estate;
    {
        let mut source = source.model();
        source.add("money", 3, 40, json!({ "schemaType": "PROTOBUF", "schema": "message Money {}" }));
        source.add("views-value", 1, 7, avro("View"));
        source.versions.get_mut(&("views-value".to_owned(), 1)).unwrap().is_deleted = true;
        let references = json!([{ "name": "money.proto", "subject": "money", "version": 3 }]);
        let priced =
            json!({ "schemaType": "PROTOBUF", "schema": "message View {}", "references": references });
        source.add("views-value", 2, 41, priced);
        source.compatibility.insert("views-value".into(), "NONE".into());
        // Only a record's header leads to this subject.
        source.add("shop.Click", 1, 50, avro("Click"));
    }
    estate.produce(&framed(7), &[]).await;
    estate.produce(b"click", &[(b"__value_schema_id", Some(&[&[1], &guid(50)[..]].concat()))]).await;
    towpath.link(&format!("{GROUP}\nschemas: copy"), 0, &[]).await;
    estate.until_copied(&SUBJECTS).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(CUTOVER, 0, &[]).await;

    source.model().add("views-value", 3, 60, avro("NewView"));
    estate.until_copied(&SUBJECTS).await;
    assert_eq!(Vec::from_iter(target.model().importing.clone()), SUBJECTS);
    assert_eq!(target.model().versions.len(), 6, "the subject of another topic was copied");
    towpath.until("evidence list views --json", "version 3 of subject views-value has id 60").await;

    towpath.expect("rollback views --accept-outage", 0, &[]).await;
    towpath.expect("cancel views", 0, &["3 subjects on the target left the mode IMPORT"]).await;
    assert!(target.model().importing.is_empty() && source.model().changes == 0);
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_never_overwrites_and_does_not_trust_the_response_to_an_import() {
    let estate = Registries::start().await;
    let Registries { towpath, source, target, .. } = &estate;
    source.model().add("views-value", 1, 7, avro("View"));
    target.model().add("views-value", 1, 2, avro("Other"));
    estate.produce(&framed(7), &[]).await;
    towpath.link(&format!("{GROUP}\nschemas: copy"), 0, &[]).await;
    towpath.until("status views --json", "version 1 of subject views-value has id 2 instead of 7").await;
    assert_eq!(target.model().changes, 0);

    target.model().ignores_ids = true;
    target.model().versions.remove(&("views-value".to_owned(), 1));
    towpath.until("status views --json", "has id 1001 instead of 7").await;
    towpath.expect(DRY_RUN, 3, &["lacks schema 7"]).await;
    let (_, evidence) = towpath.begin("evidence list views --json").await.unwrap();
    assert!(!evidence.contains("copied to the target's schema registry"), "{evidence}");
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_is_reported_as_one_and_covers_every_version_of_the_topics_subjects() {
    let estate = Registries::start().await;
    let Registries { towpath, source, target, .. } = &estate;
    for registry in [source, target] {
        registry.model().add("views-value", 1, 7, avro("View"));
    }
    source.model().add("views-value", 2, 8, avro("InNoSampledRecord"));
    estate.produce_many(7).await;
    towpath.link(GROUP, 0, &[]).await;
    towpath
        .expect(
            &format!("{DRY_RUN} --json"),
            3,
            &["a sample of 5 records (3 offsets not read)", "lacks schema 8"],
        )
        .await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_needs_the_registries_and_connect_clusters_that_it_uses() {
    let clusters = Clusters::start().await;
    let registry = Server::start(Registry::default()).await;
    let towpath = clusters.serve(json!({ "schema_registry": { "url": registry.url } }), json!({})).await;
    towpath.link("schemas: copy", 1, &["plan.yaml:5", "add clusters.modern.schema_registry"]).await;
    towpath.link("connectors: [to-s3]", 1, &["add clusters.legacy.connect"]).await;
    towpath.link(GROUP, 0, &["schema ids are not checked, because modern has no registry"]).await;
    let says =
        ["# Moving consumer group ranker", &clusters.target.address.to_string(), "Offsets differ on modern"];
    towpath.expect("handbook views --group ranker", 0, &says).await;
    towpath.expect("handbook views --group rankr", 1, &["did you mean ranker?"]).await;
    clusters.stop(towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_a_context_an_id_is_looked_up_as_its_consumers_do() {
    let estate = Registries::start_in("/contexts/.shop").await;
    let Registries { towpath, source, target, .. } = &estate;
    for registry in [source, target] {
        registry.model().add("shop.View", 1, 7, avro("View"));
    }
    estate.produce(&framed(7), &[]).await;
    towpath.link(GROUP, 0, &[]).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(&format!("{DRY_RUN} --json"), 0, &["1 schema id in all 1 record"]).await;
    source.model().add("views-value", 1, 7, avro("View"));
    towpath.expect(DRY_RUN, 3, &["lacks schema 7 of views"]).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_has_the_mode_import_while_any_family_copies_it() {
    let estate = Registries::start().await;
    let Registries { clusters, towpath, source, target } = &estate;
    let references = json!([{ "name": "money.proto", "subject": "money", "version": 1 }]);
    let priced = json!({ "schemaType": "PROTOBUF", "schema": "message Priced {}", "references": references });
    for registry in [source, target] {
        let mut registry = registry.model();
        registry.add("money", 1, 40, json!({ "schemaType": "PROTOBUF", "schema": "message Money {}" }));
        registry.add("views-value", 1, 41, priced.clone());
        registry.add("carts-value", 1, 41, priced.clone());
    }
    create_topic(&clusters.source.client, NewTopic::new("carts", 1)).await.unwrap();
    let carts = "family: carts\nsource: legacy\ntarget: modern\ntopics: [carts]\nschemas: copy\n";
    std::fs::write(towpath.service.folder().join("carts.yaml"), carts).unwrap();
    towpath.expect("link carts.yaml", 0, &[]).await;
    towpath.link("schemas: copy", 0, &[]).await;
    let are_importing = async || Ok((target.model().importing.len() == 3).then_some(()));
    wait::until("the mode IMPORT", LIMIT, are_importing).await.unwrap();

    towpath.expect("cancel views", 0, &["1 subject on the target left the mode IMPORT"]).await;
    assert_eq!(Vec::from_iter(target.model().importing.clone()), ["carts-value", "money"]);
    towpath.expect("cancel carts", 0, &["2 subjects on the target left the mode IMPORT"]).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subjects_of_a_completed_family_stay_writable_when_another_family_shares_their_ids() {
    let estate = Registries::start().await;
    let Registries { clusters, towpath, source, target } = &estate;
    let priced = |version: u64| {
        let references = json!([{ "name": "money.proto", "subject": "money", "version": version }]);
        json!({ "schemaType": "PROTOBUF", "schema": "message Priced {}", "references": references })
    };
    source.model().add("money", 1, 40, avro("Money"));
    source.model().add("orders-value", 1, 41, priced(1));
    source.model().add("orders-key", 1, 7, avro("Key"));
    create_topic(&clusters.source.client, NewTopic::new("orders", 1)).await.unwrap();
    produce(&clusters.source.client, &TopicPartition::new("orders", 0), 1).await.unwrap();
    let orders = "family: orders\nsource: legacy\ntarget: modern\ntopics: [orders]\nschemas: copy\n";
    std::fs::write(towpath.service.folder().join("orders.yaml"), orders).unwrap();
    for line in ["link orders.yaml", "diff orders", "cutover orders --producers"] {
        towpath.expect(line, 0, &[]).await;
    }
    towpath
        .expect("complete orders --accept-no-stop", 0, &["3 subjects on the target left the mode IMPORT"])
        .await;
    target.model().compatibility.insert("orders-value".into(), "FULL".into());

    // The topic shares id 7, has a record with an id of `orders` alone, and references a version that `money`
    // lacks on the target.
    source.model().add("views-value", 1, 7, avro("Key"));
    source.model().add("money", 2, 42, avro("NewMoney"));
    source.model().add("views-value", 2, 43, priced(2));
    for id in [7, 41, 43] {
        estate.produce(&framed(id), &[]).await;
    }
    towpath.link(&format!("{GROUP}\nschemas: copy"), 0, &[]).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(&format!("{DRY_RUN} --json"), 0, &["3 schema ids in all 3 records"]).await;
    assert_eq!(Vec::from_iter(target.model().importing.clone()), ["views-value"]);
    assert_eq!(target.model().compatibility["orders-value"], "FULL");
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_version_number_is_copied_and_the_replaced_id_still_resolves() {
    let mut estate = Registries::start().await;
    estate.source.model().add("views-value", 1, 7, avro("First"));
    estate.towpath.link("schemas: copy", 0, &[]).await;
    estate.towpath.until("evidence list views --json", "has id 7").await;
    estate.source.model().add("views-value", 1, 8, avro("Second"));
    estate.towpath.until("evidence list views --json", "has id 8").await;
    estate.towpath.service.kill().await.unwrap();
    estate.source.model().add("views-value", 1, 9, avro("Third"));
    estate.towpath.service.start().await.unwrap();
    estate.until_copied(&["views-value"]).await;
    estate.until_target("one importing subject", |target| target.importing.len() == 1).await;
    assert_eq!(
        Vec::from_iter(estate.target.model().versions.values().map(|version| version.id)),
        [1, 7, 8, 9]
    );
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_and_the_setting_normalize_are_copied() {
    let estate = Registries::start().await;
    let settings =
        [("views-value", json!({ "alias": "page-views" })), ("page-views", json!({ "normalize": true }))];
    estate.source.model().settings =
        settings.map(|(subject, settings)| (subject.to_owned(), settings)).into();
    estate.source.model().add("page-views", 1, 7, avro("View"));
    estate.produce(&framed(7), &[]).await;
    estate.towpath.link("schemas: copy", 0, &[]).await;
    let expected = estate.source.model().settings.clone();
    estate.until_target("the settings", |target| target.settings == expected).await;
    assert_eq!(estate.target.model().versions.len(), 2, "the alias has become a subject");
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_apicurio_and_glue_are_inconclusive_and_windowed_keys_are_not() {
    let estate = Registries::start().await;
    // Beside a longer key, the integer keys of `produce` count as schema 1.
    estate.target.model().add("payments-value", 1, 1, avro("Failure"));
    let mut batch = BatchBuilder::new(0);
    let now_ms = Env::real().now_ms();
    batch.append(now_ms, Some(&[7i64.to_be_bytes(), now_ms.to_be_bytes()].concat()), None, &[]);
    estate.clusters.source.produce(batch).await;
    estate.towpath.link(GROUP, 0, &[]).await;
    estate.towpath.expect("diff views", 0, &[]).await;
    estate.towpath.expect(DRY_RUN, 0, &[]).await;
    estate.produce(&[0, 0, 0, 0, 0, 0, 0, 0, 5, 2], &[]).await;
    estate.produce(b"view", &[(b"apicurio.value.globalId", Some(&6i64.to_be_bytes()))]).await;
    estate.produce(&[&[3, 0], &guid(9)[..], b"view"].concat(), &[]).await;
    estate.towpath.expect("diff views", 0, &[]).await;
    let says = ["5 (Apicurio) of views", "6 (Apicurio globalId) of views", "09 (AWS Glue) of views"];
    estate.towpath.expect(&format!("{DRY_RUN} --json"), 4, &says).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_covers_subjects_after_the_first_thousand_and_rare_record_types() {
    let estate = Registries::start().await;
    let Registries { towpath, source, target, .. } = &estate;
    (0..1_000).for_each(|index| source.model().add(&format!("a{index}-value"), 1, 1, avro("Failure")));
    for registry in [source, target] {
        registry.model().add("shop.View", 1, 7, avro("View"));
    }
    source.model().add("shop.Rare", 1, 8, avro("Rare"));
    source.model().add("views-shop.Late", 1, 9, avro("Late"));
    estate.produce_many(7).await;
    towpath.link(GROUP, 0, &[]).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(&format!("{DRY_RUN} --json"), 3, &["lacks schema 8 of views, 9 of views"]).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_request_is_repeated() {
    let estate = Registries::start().await;
    estate.produce(b"view", &[]).await;
    estate.towpath.link(GROUP, 0, &[]).await;
    estate.towpath.expect("diff views", 0, &[]).await;
    estate.source.model().throttled = 3;
    estate.towpath.expect(DRY_RUN, 0, &[]).await;
    assert_eq!(estate.source.model().throttled, 0);
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_hundred_versions_in_distant_registries_pass() {
    let estate = Registries::start().await;
    for registry in [&estate.source, &estate.target] {
        (1..=300).for_each(|version| {
            registry.model().add("views-value", version, version + 6, avro(&format!("V{version}")))
        });
        registry.model().latency = Duration::from_millis(50);
    }
    estate.produce_many(7).await;
    estate.towpath.link(GROUP, 0, &[]).await;
    estate.towpath.expect("diff views", 0, &[]).await;
    estate.towpath.expect(&format!("{DRY_RUN} --json"), 0, &["300 schema ids"]).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_404_of_karapace_means_that_it_lacks_the_schema() {
    let estate = Registries::start().await;
    estate.source.model().lacks_routes = true;
    // The first value is plain data that begins like a GUID.
    estate.produce(&[1; 20], &[]).await;
    estate.produce(&[2; 20], &[]).await;
    estate.towpath.link(GROUP, 0, &[]).await;
    estate.towpath.expect("diff views", 0, &[]).await;
    estate.towpath.expect(DRY_RUN, 0, &[]).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn link_rejects_a_copy_into_a_registry_that_cannot_import() {
    let estate = Registries::start().await;
    estate.target.model().has_fixed_modes = true;
    estate.towpath.link("schemas: copy", 1, &["cannot import schemas with their ids", "422"]).await;
    estate.target.model().lacks_routes = true;
    estate
        .towpath
        .link("schemas: copy", 1, &["plan.yaml:5", "cannot import schemas with their ids", "405"])
        .await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mode_import_ends_after_a_crash_and_without_the_sources_registry() {
    let mut estate = Registries::start().await;
    estate.source.model().add("views-value", 1, 7, avro("View"));
    estate.towpath.link("schemas: copy", 0, &[]).await;
    estate.towpath.until("evidence list views --json", "has id 7").await;
    estate.source.model().is_down = true;
    estate.target.model().is_down = true;
    estate.towpath.expect("cancel views", 0, &["in the mode IMPORT"]).await;
    estate.towpath.service.kill().await.unwrap();
    estate.target.model().is_down = false;
    estate.towpath.service.start().await.unwrap();
    estate.until_target("the end of the mode IMPORT", |target| target.importing.is_empty()).await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_reaches_moved_consumers_before_its_schema_is_an_alarm() {
    let estate = Registries::start().await;
    let Registries { towpath, source, .. } = &estate;
    source.model().add("views-value", 1, 7, avro("View"));
    estate.produce(&framed(7), &[]).await;
    towpath.link(&format!("{GROUP}\nschemas: copy"), 0, &[]).await;
    towpath.expect("diff views", 0, &[]).await;
    towpath.expect(CUTOVER, 0, &[]).await;
    source.model().add("views-value", 2, 8, avro("Early"));
    towpath.until("evidence list views --json", "has id 8").await;
    let (_, status) = towpath.begin("status views --json").await.unwrap();
    assert!(!status.contains("used schema"), "{status}");
    estate.produce(&framed(9), &[]).await;
    source.model().add("views-value", 3, 9, avro("Late"));
    towpath.until("status views --json", "records of views used schema 9 before").await;
    estate.clusters.stop(estate.towpath).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_family_that_was_taken_over_leaves_its_subjects_to_the_new_owner() {
    let clusters = Clusters::start_with(false).await;
    let (source, target) =
        (Server::start(Registry::default()).await, Server::start(Registry::default()).await);
    source.model().add("views-value", 1, 7, avro("View"));
    let registry = |server: &Server<Registry>| json!({ "schema_registry": clusters.rest(&server.url) });
    let mut lost = clusters.serve_in("lost", registry(&source), registry(&target)).await;
    let owner = clusters.serve(registry(&source), registry(&target)).await;
    lost.link("schemas: copy", 0, &[]).await;
    lost.until("evidence list views --json", "has id 7").await;
    owner.link("schemas: copy", 1, &["is owned by"]).await;
    lost.service.kill().await.unwrap();
    owner.until("link plan.yaml --dry-run", "takes family views over").await;
    owner.expect("link plan.yaml", 0, &[]).await;

    lost.service.start().await.unwrap();
    lost.until("status --json", "taken over by").await;
    // A release would run in the background, and would keep its list while the registry is down.
    let list = lost.service.folder().join("store/linker/imports/views.json");
    assert!(list.exists());
    target.model().is_down = true;
    lost.expect("cancel views", 0, &[]).await;
    assert!(!list.exists(), "the subjects are still to be released");
    lost.service.kill().await.unwrap();
    clusters.stop(owner).await;
}
