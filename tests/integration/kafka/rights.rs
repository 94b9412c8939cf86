//! A family whose source authenticates the service and grants each right for itself. One cluster for all
//! rights in turn: what is missing is named with the command that grants it, by `link`, `status` and a dry
//! run alike, and once it is granted the mirror resumes by itself.

use std::sync::Arc;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use kafka_protocol::protocol::StrBytes;
use prometheus::Registry;
use towpath_api::{FamilyStatus, OperationView, Outcome, Request, exit};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::authority::Authority;
use towpath_tests::kafka::{Kafka, KafkaOptions, Tool};
use towpath_tests::mirroring::{broker, connect, ends, produce};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, describe_topic_configs, find_coordinator,
    offset_commit,
};
use towpath_wire::client::{Client, To, TopicPartition};

use crate::estate::{FAMILY, GROUP, LIMIT, TOPIC, request};

/// The service's password at the source.
pub const PASSWORD: &str = "hunter2-of-the-link";
/// What a Kafka's own ACLs call the service.
const USER: &str = "User:towpath";
const PLAN: &str =
    "family: product-views\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [ranker]\n";

/// A resource as `kafka-acls.sh` names it, its type on the wire, its name, and the operations that the
/// service has there.
const GRANTED: [(&str, i8, &str, &[&str]); 4] = [
    ("--topic", 2, TOPIC, &["Describe", "DescribeConfigs", "Read"]),
    ("--group", 3, GROUP, &["Describe", "Read", "Delete"]),
    ("--cluster", 4, "kafka-cluster", &["Describe", "DescribeConfigs"]),
    ("--topic", 2, "__consumer_offsets", &["Describe", "Read"]),
];

/// They are not set on the topic.
const BROKERS_SETTINGS: [(&str, &str); 4] = [
    ("log.retention.hours", "8760"),
    ("message.max.bytes", "2000000"),
    ("log.message.timestamp.type", "LogAppendTime"),
    ("log.segment.bytes", "50000000"),
];

/// `AclOperation`.
fn code(operation: &str) -> i8 {
    match operation {
        "Read" => 3,
        "Delete" => 6,
        "Describe" => 8,
        "DescribeConfigs" => 10,
        other => panic!("{other}"),
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

/// A Kafka that authenticates its clients and lets them do only what an ACL allows. Clients of its other
/// listener may do everything.
pub async fn secured(folder: &std::path::Path, port: &Port) -> Kafka {
    Authority::new(folder).unwrap().certify("server", false).unwrap();
    let keystore = folder.join("server.keystore");
    std::fs::write(folder.join("password"), PASSWORD).unwrap();
    let mut options = KafkaOptions::new("4.1.1")
        .property(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL",
        )
        .property("ssl.keystore.type", "PEM")
        .property("ssl.keystore.location", &keystore.display().to_string())
        .property("sasl.enabled.mechanisms", "PLAIN")
        .property(
            "listener.name.secure.plain.sasl.jaas.config",
            &format!(
                "org.apache.kafka.common.security.plain.PlainLoginModule required user_towpath=\"{PASSWORD}\";"
            ),
        )
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", "User:ANONYMOUS");
    for (key, value) in BROKERS_SETTINGS {
        options = options.property(key, value);
    }
    options.listeners = vec![("SECURE".to_owned(), format!("localhost:{}", port.number()))];
    Kafka::start_with(options).await.unwrap()
}

/// The cluster, the target and the service between them.
struct Secured {
    kafka: Kafka,
    admin: Client,
    target: Client,
    service: Arc<Service>,
}

impl Secured {
    async fn revoke(&self, resource: (i8, &str), operations: &[&str]) {
        let filters = operations.iter().map(|operation| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(resource.0)
                .with_resource_name_filter(Some(text(resource.1)))
                .with_pattern_type_filter(3)
                .with_principal_filter(Some(text(USER)))
                .with_host_filter(None)
                .with_operation(code(operation))
                .with_permission_type(3)
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        let answer = self.admin.send(To::Any, request).await.unwrap();
        assert!(answer.filter_results.iter().all(|result| result.matching_acls.len() == 1), "{answer:?}");
    }

    /// Does what the printed commands would do.
    async fn grant(&self, commands: &str) {
        let mut creations = Vec::new();
        let commands = commands.lines().next().unwrap_or_default();
        for command in commands.split("; ").filter(|command| command.starts_with("kafka-acls.sh ")) {
            let words: Vec<&str> = command.split(' ').map(|word| word.trim_matches('\'')).collect();
            let after = |flag: &str| words.iter().position(|word| *word == flag).map(|at| words[at + 1]);
            assert!(after("--bootstrap-server").unwrap().starts_with("localhost:"), "{command}");
            assert_eq!(after("--allow-principal"), Some(USER), "{command}");
            let (flag, kind, ..) = *GRANTED.iter().find(|(flag, ..)| words.contains(flag)).unwrap();
            let name = if kind == 4 { "kafka-cluster" } else { after(flag).unwrap() };
            let operations = words.windows(2).filter(|pair| pair[0] == "--operation");
            creations.extend(operations.map(|pair| {
                AclCreation::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name))
                    .with_resource_pattern_type(3)
                    .with_principal(text(USER))
                    .with_host(text("*"))
                    .with_operation(code(pair[1]))
                    .with_permission_type(3)
            }));
        }
        assert!(!creations.is_empty(), "no command in {commands}");
        let answer = self.admin.send(To::Any, CreateAclsRequest::default().with_creations(creations)).await;
        assert!(answer.unwrap().results.iter().all(|result| result.error_code == 0));
    }

    /// What linking, or trying it, ends with: exit code and everything that it says.
    async fn link(&self, dry_run: bool) -> (u8, String) {
        let request = Request { dry_run, ..request() }.allowing(Risk::OpenTarget);
        match self.service.link("plan.yaml", PLAN, &request).await {
            Ok(operation) => ended(&operation.ended().await),
            Err(refused) => (exit::FAILED, refused.to_string()),
        }
    }

    async fn preflight(&self) -> (u8, String) {
        let request = Request { dry_run: true, accept_outage: true, ..request() };
        let moved = self.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await.unwrap();
        ended(&moved.ended().await)
    }

    fn status(&self) -> FamilyStatus {
        status::family(&self.service.family(FAMILY).unwrap())
    }

    /// Waits until the status names exactly this as missing; answers the command that grants it.
    async fn missing(&self, what: &str) -> String {
        let waiting = format!("the status to name {what}");
        let named = wait::until(&waiting, LIMIT, async || {
            let missing = self.status().missing_rights;
            Ok(matches!(missing.as_slice(), [one] if one.what == what).then(|| missing[0].grant.clone()))
        });
        named.await.unwrap_or_else(|error| panic!("{error}: {:?}", self.status().missing_rights))
    }

    async fn mirrors_on(&self) {
        produce(&self.admin, &TopicPartition::new(TOPIC, 0), 1).await.unwrap();
        wait::until("the mirror to go on", LIMIT, async || {
            assert!(self.status().topics.iter().all(|topic| topic.partitions[0].halted.is_none()));
            Ok((ends(&self.target, TOPIC).await? == ends(&self.admin, TOPIC).await?).then_some(()))
        })
        .await
        .unwrap();
    }
}

/// What the source's brokers are configured with holds for the mirror, as far as clients notice; the rest is
/// reported.
async fn has_the_brokers_settings(secured: &Secured) {
    let described = describe_topic_configs(&secured.target, &[TOPIC]).await.unwrap().remove(TOPIC).unwrap();
    let described = described.unwrap();
    let value = |key: &str| described[key].value.clone().unwrap();
    assert_eq!(value("retention.ms"), "31536000000");
    assert_eq!(value("max.message.bytes"), "2000000");
    assert_eq!(value("message.timestamp.type"), "LogAppendTime");
    assert_ne!(value("segment.bytes"), "50000000");
    let differences = secured.status().differences;
    let told: Vec<&str> = differences.iter().map(|difference| difference.what.as_str()).collect();
    assert!(
        matches!(told.as_slice(), [one] if one.starts_with("segment.bytes: source 50000000")),
        "{told:?}"
    );
}

fn ended(view: &OperationView) -> (u8, String) {
    let warnings = match &view.outcome {
        Some(Outcome::Link(linked)) => format!("{:?}", linked.warnings),
        _ => String::new(),
    };
    (view.exit_code.unwrap(), format!("{}{warnings}", view.problem.clone().unwrap_or_default()))
}

/// What the group has committed before the link.
async fn commit_a_position(admin: &Client) {
    let first = TopicPartition::new(TOPIC, 0);
    produce(admin, &first, 10).await.unwrap();
    find_coordinator(admin, GROUP).await.unwrap();
    let position = CommittedOffset { offset: 5, leader_epoch: -1, metadata: None };
    let committed =
        offset_commit(admin, GROUP, &CommitAs::NonMember, &[(first.clone(), position)].into()).await.unwrap();
    committed[&first].as_ref().unwrap();
}

async fn serve(folder: &std::path::Path, port: &Port, target: &str) -> Arc<Service> {
    let place = folder.display();
    let config = format!(
        "clusters:\n  legacy:\n    bootstrap: \"localhost:{}\"\n    security:\n      protocol: SASL_SSL\n      \
         sasl: {{ mechanism: PLAIN, username: towpath, password: \"file:{place}/password\" }}\n      \
         tls: {{ ca: \"{place}/ca.pem\" }}\n  towpath: {{ bootstrap: \"{target}\" }}\n\
         store: \"file://{place}/journal\"\ndata: \"{place}/linker\"\n\
         limits: {{ fetch_wait_ms: 100, topic_check_ms: 200 }}\n",
        port.number()
    );
    let config = ServiceConfig::parse(&config, "service.yaml").unwrap();
    Service::open(config, Env::real(), Registry::new()).await.unwrap()
}

/// Each refusal names what the next step needs, before anything is created.
async fn nothing_is_granted(secured: &Secured) {
    let (code, said) = secured.link(true).await;
    assert_eq!(code, exit::FAILED);
    assert!(said.contains("User:towpath is not authorized to describe topic views on the source"), "{said}");
    // Kafka's own tool understands the command, here as a user who may grant.
    let command = said.split("kafka-acls.sh ").nth(1).unwrap().lines().next().unwrap().replace('\'', "");
    let bootstrap = secured.kafka.bootstrap();
    let words: Vec<&str> = command
        .split(' ')
        .map(|word| if word.starts_with("localhost:") { bootstrap.as_str() } else { word })
        .collect();
    secured.kafka.tools().run(Tool::Acls, &words).await.unwrap();
    let named = wait::until("the group to be what is missing", LIMIT, async || {
        let (code, said) = secured.link(true).await;
        Ok((code == exit::FAILED && said.contains("lacks Describe on group ranker")).then_some(said))
    });
    let said = named.await.unwrap();
    secured.grant(&said[said.find("kafka-acls.sh").unwrap()..]).await;
    // The rest does not keep the mirror from running, but is named too.
    let said = wait::until("the rest to be warnings", LIMIT, async || {
        let (code, said) = secured.link(true).await;
        Ok((code == exit::DONE).then_some(said))
    });
    let said = said.await.unwrap();
    for right in ["Read on group ranker", "Describe on the cluster", "Read on topic __consumer_offsets"] {
        assert!(said.contains(right), "{right}: {said}");
    }
    assert!(secured.target.metadata_all().await.unwrap().topics.is_empty(), "nothing was created yet");
}

/// The verb says so, and no second link is needed.
async fn read_alone_is_missing_at_the_link(secured: &Secured) {
    secured.revoke((2, TOPIC), &["Read"]).await;
    let said = wait::until("the link to miss Read", LIMIT, async || {
        let (code, said) = secured.link(false).await;
        Ok((code == exit::RUNNING).then_some(said))
    });
    let said = said.await.unwrap();
    assert!(said.contains("User:towpath lacks Read on topic views at the source"), "{said}");
    wait::until("the rights to be looked at", LIMIT, async || {
        Ok((!secured.status().missing_rights.is_empty()).then_some(()))
    })
    .await
    .unwrap();
    wait::until("all rights", LIMIT, async || {
        let missing = secured.status().missing_rights;
        for right in &missing {
            secured.grant(&right.grant).await;
        }
        Ok(missing.is_empty().then_some(()))
    })
    .await
    .unwrap();
    secured.mirrors_on().await;
}

/// To read includes to describe (`StandardAuthorizerData`), so both must go for that one.
async fn each_single_right_is_missing_in_turn(secured: &Secured) {
    for (flag, kind, name, operations) in GRANTED {
        let on = match (flag, kind) {
            ("--cluster", _) => "the cluster".to_owned(),
            (flag, _) => format!("{} {name}", flag.trim_start_matches("--")),
        };
        for operation in operations {
            let includes = *operation == "Describe" && operations.contains(&"Read");
            let revoked: &[&str] = match includes {
                // To delete includes it too.
                true if name == GROUP => operations,
                true => &["Describe", "Read"],
                false => std::slice::from_ref(operation),
            };
            secured.revoke((kind, name), revoked).await;
            // Of a topic that may not be described, nothing else is known.
            let lacking = match (name, includes) {
                (TOPIC, true) => "Describe and DescribeConfigs and Read".to_owned(),
                _ => revoked.join(" and "),
            };
            let grant = match (name, includes) {
                // Two rights, of mirroring and of moving.
                (GROUP, true) => wait::until("both rights on the group", LIMIT, async || {
                    let missing = secured.status().missing_rights;
                    Ok((missing.len() == 2).then(|| format!("{}; {}", missing[0].grant, missing[1].grant)))
                })
                .await
                .unwrap(),
                _ => secured.missing(&format!("{lacking} on {on} at the source")).await,
            };
            let first = grant.split("; ").next().unwrap();
            let (_, linking) = secured.link(true).await;
            assert!(linking.contains(first), "link: {linking}");
            // What is only warned of stops nothing.
            if !matches!((kind, *operation), (4, "DescribeConfigs") | (3, "Delete")) {
                let (code, moving) = secured.preflight().await;
                assert_eq!(code, exit::GATE_FAILED, "{moving}");
                assert!(moving.contains(first), "preflight: {moving}");
                assert!(secured.status().alarms.iter().any(|alarm| alarm.contains(first)));
            }
            secured.grant(&grant).await;
            secured.mirrors_on().await;
            wait::until("all rights", LIMIT, async || {
                let missing = secured.status().missing_rights;
                // What is optional on a group is reported once it may be described.
                if let [right] = missing.as_slice()
                    && right.what.starts_with("Delete")
                {
                    secured.grant(&right.grant).await;
                }
                Ok(missing.is_empty().then_some(()))
            })
            .await
            .unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn each_right_that_is_missing_is_named_with_its_grant_and_the_mirror_goes_on_when_it_is_granted() {
    let folder = tempfile::tempdir().unwrap();
    let port = Port::reserve().unwrap();
    let kafka = secured(folder.path(), &port).await;
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    create_topic(&admin, NewTopic::new(TOPIC, 1)).await.unwrap();
    commit_a_position(&admin).await;
    let towpath = broker(&folder.path().join("broker"), 0).await.unwrap();
    let bootstrap = towpath.address().to_string();
    let service = serve(folder.path(), &port, &bootstrap).await;
    let secured = Secured { kafka, admin, target: connect(&bootstrap).await.unwrap(), service };
    nothing_is_granted(&secured).await;
    read_alone_is_missing_at_the_link(&secured).await;
    has_the_brokers_settings(&secured).await;
    each_single_right_is_missing_in_turn(&secured).await;
    let Secured { service, mut kafka, .. } = secured;
    service.close().await;
    towpath.stop().await;
    kafka.stop().await.unwrap();
}
