//! Who may do what by ACLs: an Apache Kafka and Towpath get the same ACLs and the same requests, and must
//! give the same refusals.
//!
//! One user asks. Each case has a resource of its own, or an address that the user connects from, so that the
//! ACLs of all cases stand side by side and thousands of decisions take one request.

mod apis;
mod question;

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreateAclsRequest, DescribeAclsRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId,
    MetadataRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::connect;
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, find_coordinator, offset_commit,
};
use towpath_wire::client::{Client, To, TopicPartition};

use self::apis::OPEN;
use self::question::{Connection, Question, refusal};

const LIMIT: Duration = Duration::from_secs(60);

/// `ResourceType`, `PatternType` and `AclPermissionType` on the wire.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// `AclOperation` on the wire.
const OPERATIONS: [(i8, &str); 14] = [
    (ALL, "all"),
    (3, "read"),
    (WRITE, "write"),
    (5, "create"),
    (6, "delete"),
    (7, "alter"),
    (8, "describe"),
    (9, "cluster-action"),
    (10, "describe-configs"),
    (11, "alter-configs"),
    (12, "idempotent-write"),
    (13, "create-tokens"),
    (14, "describe-tokens"),
    (15, "two-phase-commit"),
];
const ALL: i8 = 2;
const WRITE: i8 = 4;

/// What no ACL is about.
const UNNAMED: &str = "api.none";
/// Where the user connects from, unless the case has an address of its own.
const HOME: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// Where nobody connects from.
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(10, 9, 9, 9);

#[derive(Clone, Copy, Debug)]
enum Whom {
    TheUser,
    Everybody,
    Another,
}

#[derive(Clone, Debug)]
struct Acl {
    kind: i8,
    name: String,
    pattern: i8,
    whom: Whom,
    /// `None`: any.
    host: Option<Ipv4Addr>,
    operation: i8,
    permission: i8,
}

impl Acl {
    /// Allows the user one operation on one resource.
    fn allow(kind: i8, name: &str, operation: i8) -> Acl {
        let (pattern, whom, host, permission) = (LITERAL, Whom::TheUser, None, ALLOW);
        Acl { kind, name: name.to_owned(), pattern, whom, host, operation, permission }
    }

    fn deny(kind: i8, name: &str, operation: i8) -> Acl {
        Acl { permission: DENY, ..Acl::allow(kind, name, operation) }
    }

    fn prefixed(self) -> Acl {
        Acl { pattern: PREFIXED, ..self }
    }

    fn from(self, host: Ipv4Addr) -> Acl {
        Acl { host: Some(host), ..self }
    }
}

/// A cluster with an authorizer, its administrator, and the connections of the user.
struct Cluster {
    name: &'static str,
    admin: Client,
    /// Where the user connects to.
    address: SocketAddr,
    /// How it logs in. Without a login, addresses alone tell clients apart.
    login: Option<(&'static str, &'static str)>,
    connections: HashMap<Ipv4Addr, Connection>,
}

impl Cluster {
    fn new(name: &'static str, admin: Client, address: SocketAddr) -> Cluster {
        Cluster { name, admin, address, login: None, connections: HashMap::new() }
    }

    fn creation(&self, acl: &Acl) -> AclCreation {
        let principal = match (acl.whom, self.login) {
            (Whom::TheUser, Some((name, _))) => format!("User:{name}"),
            (Whom::TheUser, None) => "User:ANONYMOUS".to_owned(),
            (Whom::Everybody, _) => "User:*".to_owned(),
            (Whom::Another, _) => "User:another".to_owned(),
        };
        AclCreation::default()
            .with_resource_type(acl.kind)
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern)
            .with_principal(text(&principal))
            .with_host(text(&acl.host.map_or("*".to_owned(), |host| host.to_string())))
            .with_operation(acl.operation)
            .with_permission_type(acl.permission)
    }

    /// Adds ACLs and waits until they hold.
    async fn add(&self, acls: &[Acl]) {
        self.create(acls).await;
        // Kafka's controller decides too, by ACLs of its own. What it learns next it learns after these.
        self.create(&[Acl::allow(GROUP, &format!("after {}", acls.len()), ALL)]).await;
    }

    async fn create(&self, acls: &[Acl]) {
        let before = self.acls().await;
        let creations = acls.iter().map(|acl| self.creation(acl)).collect();
        let request = CreateAclsRequest::default().with_creations(creations);
        let added = self.admin.send(To::Any, request).await.unwrap();
        assert!(added.results.iter().all(|result| result.error_code == 0), "{}: {added:?}", self.name);
        let shown = wait::until("the ACLs to hold", LIMIT, async || {
            Ok((self.acls().await == before + acls.len()).then_some(()))
        });
        shown.await.unwrap();
    }

    async fn acls(&self) -> usize {
        const ANY: i8 = 1;
        let all = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let described = self.admin.send(To::Any, all).await.unwrap();
        described.resources.iter().map(|resource| resource.acls.len()).sum()
    }

    async fn client(&mut self, from: Ipv4Addr) -> &mut Connection {
        if !self.connections.contains_key(&from) {
            let connection = Connection::open(from, self.address, self.login).await.unwrap();
            self.connections.insert(from, connection);
        }
        self.connections.get_mut(&from).unwrap()
    }

    async fn ask(&mut self, from: Ipv4Addr, questions: &[Question]) -> Vec<String> {
        let name = self.name;
        let client = self.client(from).await;
        let mut answers = Vec::with_capacity(questions.len());
        for question in questions {
            let answer = client.ask(question).await;
            answers.push(answer.unwrap_or_else(|error| panic!("{name}: {error:#}")));
        }
        answers
    }

    /// What the user may do on topics, groups and transactional ids of these names, which need not exist.
    async fn rights(&mut self, from: Ipv4Addr, names: &[String]) -> BTreeMap<String, String> {
        let client = self.client(from).await;
        let mut rights = BTreeMap::new();
        let topic = |name: &String| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        let request = MetadataRequest::default()
            .with_topics(Some(names.iter().map(topic).collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true);
        for topic in client.call(12, &request).await.unwrap().topics {
            let may = format!("{} {}", refusal(topic.error_code), topic.topic_authorized_operations);
            rights.insert(format!("topic {}", &**topic.name.unwrap()), may);
        }
        let request = DescribeGroupsRequest::default()
            .with_groups(names.iter().map(|name| GroupId(text(name))).collect())
            .with_include_authorized_operations(true);
        for group in client.call(5, &request).await.unwrap().groups {
            let may = format!("{} {}", refusal(group.error_code), group.authorized_operations);
            rights.insert(format!("group {}", &**group.group_id), may);
        }
        let request = FindCoordinatorRequest::default().with_key_type(1);
        let request = request.with_coordinator_keys(names.iter().map(|name| text(name)).collect());
        for id in client.call(4, &request).await.unwrap().coordinators {
            rights.insert(format!("transactional id {}", &*id.key), refusal(id.error_code));
        }
        rights
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Each operation, allowed, or denied while all are allowed, by each pattern, to each principal, from each
/// host: names of resources with the ACLs on them.
fn grid() -> BTreeMap<String, Vec<Acl>> {
    let mut grid = BTreeMap::new();
    let patterns = [(LITERAL, "literal"), (PREFIXED, "prefixed")];
    let hosts = [(Some(HOME), "home"), (None, "any"), (Some(ELSEWHERE), "elsewhere")];
    for (permission, verb) in [(ALLOW, "allow"), (DENY, "deny")] {
        for (operation, named) in OPERATIONS {
            for (pattern, form) in patterns {
                for whom in [Whom::TheUser, Whom::Everybody, Whom::Another] {
                    for (host, place) in hosts {
                        let prefix = format!("{:04}.", grid.len());
                        let name = format!("{prefix}{verb}.{named}.{form}.{whom:?}.{place}");
                        let on = if pattern == LITERAL { &name } else { &prefix };
                        let acl = Acl { pattern, whom, host, permission, ..Acl::allow(TOPIC, on, operation) };
                        let mut acls = Vec::new();
                        for kind in [TOPIC, GROUP, TRANSACTIONAL_ID] {
                            acls.push(Acl { kind, ..acl.clone() });
                            if permission == DENY {
                                acls.push(Acl { whom: Whom::Everybody, ..Acl::allow(kind, &name, ALL) });
                            }
                        }
                        grid.insert(name, acls);
                    }
                }
            }
        }
    }
    grid
}

/// An address for each operation and one more, in a network of its own.
fn address(network: u8, operation: i8) -> Ipv4Addr {
    Ipv4Addr::new(127, network, 0, operation as u8)
}

/// Who may be an idempotent producer: each case by its address (KIP-679).
fn producers() -> Vec<Acl> {
    let mut acls: Vec<Acl> =
        OPERATIONS.iter().map(|(one, _)| Acl::allow(TOPIC, "some", *one).from(address(2, *one))).collect();
    let pairs = [
        [Acl::allow(TOPIC, "a", WRITE), Acl::deny(TOPIC, "a", WRITE)],
        [Acl::allow(TOPIC, "ab", WRITE), Acl::deny(TOPIC, "a", WRITE).prefixed()],
        [Acl::allow(TOPIC, "ab", WRITE).prefixed(), Acl::deny(TOPIC, "a", WRITE).prefixed()],
        [Acl::allow(TOPIC, "a", WRITE).prefixed(), Acl::deny(TOPIC, "ab", WRITE).prefixed()],
        [Acl::allow(TOPIC, "a", WRITE).prefixed(), Acl::deny(TOPIC, "a", WRITE)],
        [Acl::allow(TOPIC, "a", WRITE), Acl::deny(TOPIC, "*", WRITE)],
        [Acl::allow(TOPIC, "*", WRITE), Acl::deny(TOPIC, "a", WRITE)],
        [Acl::allow(TOPIC, "a", ALL), Acl::deny(TOPIC, "a", 3)],
        [Acl::allow(TOPIC, "a", WRITE), Acl::deny(TOPIC, "a", ALL)],
    ];
    for (number, pair) in pairs.into_iter().enumerate() {
        acls.extend(pair.map(|acl| acl.from(address(3, number as i8))));
    }
    acls
}

/// Each right on the cluster, and each on all topics and groups, by an address.
fn of_addresses() -> Vec<Acl> {
    let mut acls = Vec::new();
    for (operation, _) in OPERATIONS {
        acls.push(Acl::allow(CLUSTER, "kafka-cluster", operation).from(address(4, operation)));
        for kind in [TOPIC, GROUP, TRANSACTIONAL_ID] {
            acls.push(Acl::allow(kind, "*", operation).from(address(5, operation)));
            acls.push(Acl::deny(kind, "*", operation).from(address(6, operation)));
        }
    }
    acls
}

/// A name for each operation, with that right on the topic, the group and the transactional id of this name.
fn of_names() -> Vec<Acl> {
    let mut acls = Vec::new();
    for kind in [TOPIC, GROUP, TRANSACTIONAL_ID] {
        acls.push(Acl::allow(kind, OPEN, ALL));
        acls.extend(OPERATIONS.iter().map(|(one, named)| Acl::allow(kind, &format!("api.{named}"), *one)));
    }
    acls
}

/// All that the user asks, and what it is told about its rights.
async fn answers(cluster: &mut Cluster) -> BTreeMap<String, String> {
    let mut told = BTreeMap::new();
    let mut tell = |from: &str, questions: &[Question], answers: Vec<String>| {
        for (question, answer) in questions.iter().zip(answers) {
            told.insert(format!("{from}: {}", question.what), answer);
        }
    };
    cluster.add(&producers()).await;
    let question = [apis::idempotent_producer()];
    for from in (0..=15).map(|one| address(2, one)).chain((0..=9).map(|one| address(3, one))) {
        tell(&from.to_string(), &question, cluster.ask(from, &question).await);
    }
    let grid = grid();
    let acls = [grid.values().flatten().cloned().collect(), of_addresses(), of_names()];
    cluster.add(&acls.concat()).await;
    make_what_is_named(cluster).await;

    let of_cluster = apis::about_cluster(UNNAMED);
    for (operation, named) in [(0, "nothing")].into_iter().chain(OPERATIONS) {
        let answers = cluster.ask(address(4, operation), &of_cluster).await;
        tell(&format!("with {named} on the cluster"), &of_cluster, answers);
    }
    let lists = apis::lists();
    tell("lists", &lists, cluster.ask(HOME, &lists).await);
    for name in OPERATIONS.iter().map(|(_, named)| format!("api.{named}")).chain([UNNAMED.to_owned()]) {
        let questions = apis::about_topic(&name);
        tell("topic", &questions, cluster.ask(HOME, &questions).await);
        let questions = apis::about_group(&name);
        tell("group", &questions, cluster.ask(HOME, &questions).await);
        let questions = apis::about_transactional_id(&name);
        tell("transactional id", &questions, cluster.ask(HOME, &questions).await);
        let questions = [apis::delete_topic(&name)];
        tell("topic", &questions, cluster.ask(HOME, &questions).await);
    }

    let names: Vec<String> = grid.into_keys().collect();
    told.extend(cluster.rights(HOME, &names).await);
    let names = [OPEN, "absent"].map(str::to_owned);
    for (operation, named) in OPERATIONS {
        for (network, verb) in [(5, "allowed"), (6, "denied")] {
            let rights = cluster.rights(address(network, operation), &names).await;
            told.extend(rights.into_iter().map(|(on, may)| (format!("{named} {verb} on *: {on}"), may)));
        }
    }
    told
}

/// Creates the topics and groups that requests of [`apis`] name.
async fn make_what_is_named(cluster: &Cluster) {
    let admin = &cluster.admin;
    let names = OPERATIONS.iter().map(|(_, named)| format!("api.{named}"));
    let names: Vec<String> = names.chain([UNNAMED.to_owned(), OPEN.to_owned()]).collect();
    for name in &names {
        create_topic(admin, NewTopic::new(name, 1)).await.unwrap();
    }
    let position = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
    for name in &names {
        find_coordinator(admin, name).await.unwrap();
        let offsets = [(TopicPartition::new(OPEN, 0), position.clone())].into();
        let committed = offset_commit(admin, name, &CommitAs::NonMember, &offsets).await.unwrap();
        assert!(committed.values().all(Result::is_ok), "{committed:?}");
    }
}

/// An Apache Kafka where one user logs in, and who does not may do everything.
async fn kafka(port: &Port) -> (Kafka, Cluster) {
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT";
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=\"secret\";";
    let mut options = KafkaOptions::new("4.1.1")
        .property("listener.security.protocol.map", protocols)
        .property("sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.users.plain.sasl.jaas.config", login)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", "User:ANONYMOUS");
    options.listeners = Vec::from([("USERS".to_owned(), port.address())]);
    let kafka = Kafka::start_with(options).await.unwrap();
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    let cluster = Cluster::new("Apache Kafka", admin, port.address().parse().unwrap());
    (kafka, Cluster { login: Some(("ann", "secret")), ..cluster })
}

async fn start(folder: &std::path::Path, allow_everyone: bool) -> Broker {
    let data = folder.join("data");
    let config = format!(
        "listen: '127.0.0.1:0'\ndata: {data:?}\nauthorizer: acls\nallow_everyone_if_no_acl_found: {allow_everyone}"
    );
    let config: BrokerConfig = serde_saphyr::from_str(&config).unwrap();
    Broker::start(config, Env::real()).await.unwrap()
}

/// A broker without logins, whose administrator is whoever connects from 127.0.0.1.
async fn towpath(folder: &std::path::Path) -> (Broker, Cluster) {
    let open = start(folder, true).await;
    let cluster =
        Cluster::new("Towpath", connect(&open.address().to_string()).await.unwrap(), open.address());
    let everything = [(TOPIC, "*"), (GROUP, "*"), (TRANSACTIONAL_ID, "*"), (CLUSTER, "kafka-cluster")];
    let acls = everything.map(|(kind, name)| Acl::allow(kind, name, ALL).from(Ipv4Addr::LOCALHOST));
    cluster.create(&acls).await;
    open.stop().await;
    let broker = start(folder, false).await;
    let admin = connect(&broker.address().to_string()).await.unwrap();
    let cluster = Cluster::new("Towpath", admin, broker.address());
    (broker, cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acls_allow_and_refuse_what_they_do_on_an_apache_kafka() {
    let folder = tempfile::tempdir().unwrap();
    let port = Port::reserve().unwrap();
    let (mut kafka, mut original) = kafka(&port).await;
    let (broker, mut ours) = towpath(folder.path()).await;
    let (expected, told) = (answers(&mut original).await, answers(&mut ours).await);
    assert!(expected.keys().eq(told.keys()));
    let differ = expected.iter().zip(told.values()).filter(|((_, expected), told)| expected != told);
    let differ: Vec<String> =
        differ.map(|((what, expected), told)| format!("{what}: {told:?}, not {expected:?}")).collect();
    let refused = expected.values().filter(|answer| answer.contains("AuthorizationFailed")).count();
    assert!(differ.is_empty(), "{} of {} answers differ:\n{}", differ.len(), told.len(), differ.join("\n"));
    assert!((told.len() / 4..told.len()).contains(&refused), "{refused} of {} are refusals", told.len());
    broker.stop().await;
    kafka.stop().await.unwrap();
}
