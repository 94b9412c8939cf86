//! What `security: copy` does between two clusters with authorizers: the consumers of the source can log in,
//! read and commit at the target afterwards, and nobody else can.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_env::Env;
use towpath_linker::link::access::sync::{Compared, Sides};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::list_acls;
use towpath_linker_base::config::Passwords;
use towpath_plans::Side;
use towpath_plans::acls::{AclComparison, AclWrites, AgreedAcls, Situation};
use towpath_plans::changes::Phase;
use towpath_plans::model::GroupPlan;
use towpath_tests::kafka::{Kafka, KafkaOptions, Tool};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewPassword, NewTopic, OffsetSpec, create_topic, list_offset,
    list_scram_users, offset_commit, set_scram_passwords,
};
use towpath_wire::client::{
    Client, ClientConfig, ClientError, Mechanism, Protocol, Sasl, Secret, Security, TopicPartition,
};
use towpath_wire::scram::Hash;

use crate::estate::{GROUP, KafkaMigration, LIMIT, TOPIC, request, with_acls};

/// Its plaintext clients may do everything, those of its other listener log in by SCRAM.
async fn secured(version: &str, port: &Port) -> Kafka {
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let mut options = KafkaOptions::new(version)
        .property(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        )
        .property("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")
        .property("listener.name.users.scram-sha-256.sasl.jaas.config", scram)
        .property("listener.name.users.scram-sha-512.sasl.jaas.config", scram)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", "User:ANONYMOUS");
    options.listeners = vec![("USERS".to_owned(), format!("localhost:{}", port.number()))];
    Kafka::start_with(options).await.unwrap()
}

async fn cluster(name: &str, kafka: &Kafka) -> Cluster {
    let config = ClientConfig::plaintext(&kafka.bootstrap());
    let client = Client::connect(config.clone(), Env::real()).await.unwrap();
    create_topic(&client, NewTopic::new(TOPIC, 1)).await.unwrap();
    Cluster { name: name.to_owned(), id: client.cluster_id(), client, config }
}

async fn acl(kafka: &Kafka, change: &[&str]) {
    let bootstrap = kafka.bootstrap();
    kafka
        .tools()
        .run(Tool::Acls, &[&["--bootstrap-server", &bootstrap, "--add"][..], change].concat())
        .await
        .unwrap();
}

/// Logs in as `user`, looks at the topic and commits a position.
async fn consumes(port: &Port, user: &str, password: &str) -> Result<(), ClientError> {
    let sasl = Sasl::new(Mechanism::ScramSha512, user, Secret::Literal(password.to_owned()));
    let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
    let config = ClientConfig::new(&format!("localhost:{}", port.number()), security);
    let client = Client::connect(config, Env::real()).await?;
    let first = TopicPartition::new(TOPIC, 0);
    list_offset(&client, &first, OffsetSpec::Latest).await?;
    let position = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
    let committed = offset_commit(&client, GROUP, &CommitAs::NonMember, &[(first, position)].into()).await?;
    committed.into_values().collect()
}

async fn compared(sides: &Sides) -> Compared {
    sides.compare([TOPIC.to_owned()], &[GroupPlan::named(GROUP)], |_| true).await.unwrap()
}

async fn first_writes(sides: &Sides) -> AclWrites {
    let comparison = AclComparison {
        at_source: &list_acls(&sides.source, Side::Source).await.unwrap().unwrap(),
        at_target: &list_acls(&sides.target, Side::Target).await.unwrap().unwrap(),
        topics: &[TOPIC.to_owned()],
        groups: &[GroupPlan::named(GROUP)],
        situation: &Situation {
            phase: Phase::Linked,
            moved_groups: Default::default(),
            have_producers_moved: false,
            source_bootstrap: String::new(),
            target_bootstrap: String::new(),
            target_ignores_subnets: false,
            filling_topics: Default::default(),
        },
        service: &[],
        link_principal: None,
    };
    comparison.decide(&mut AgreedAcls::default(), |_| {}).writes
}

/// A controller knows of a change before its broker does.
async fn settled(sides: &Sides, what: &str, holds: impl Fn(&Compared) -> bool) -> Compared {
    wait::until(what, LIMIT, async || Ok(Some(compared(sides).await).filter(|compared| holds(compared))))
        .await
        .unwrap()
}

async fn refused(sides: &Sides) -> (Vec<String>, Vec<String>) {
    let seen = sides.rehearse(GROUP, &[TOPIC.to_owned()], Side::Target).await.unwrap();
    (seen.refused.into_iter().map(|refused| refused.what).collect(), seen.without_password)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn consumers_of_the_source_can_log_in_read_and_commit_at_the_target_and_nobody_else() {
    let (source_port, port) = (Port::reserve().unwrap(), Port::reserve().unwrap());
    let (mut legacy, mut target) = tokio::join!(secured("3.9.1", &source_port), secured("4.1.1", &port));
    let password = |user: &str| NewPassword {
        user: user.to_owned(),
        mechanism: Hash::Sha512,
        password: format!("{user}'s"),
    };
    let passwords = BTreeMap::from([("ann".to_owned(), Secret::Literal("ann's".to_owned()))]);
    let sides = Sides {
        certificate_principals: Vec::new(),
        workers: Default::default(),
        source: cluster("legacy", &legacy).await,
        target: cluster("towpath", &target).await,
        passwords: Passwords::Each(passwords),
        logins: Default::default(),
    };
    let created =
        set_scram_passwords(&sides.source.client, &[password("ann"), password("bob")]).await.unwrap();
    assert!(created.len() == 2 && created.values().all(Result::is_ok), "{created:?}");
    let other = NewPassword { mechanism: Hash::Sha256, ..password("ann") };
    assert!(set_scram_passwords(&sides.source.client, &[other]).await.unwrap().values().all(Result::is_ok));
    acl(
        &legacy,
        &[
            "--allow-principal",
            "User:ann",
            "--operation",
            "Read",
            "--resource-pattern-type",
            "prefixed",
            "--topic",
            "vi",
        ],
    )
    .await;
    acl(
        &legacy,
        &[
            "--allow-principal",
            "User:ann",
            "--allow-principal",
            "User:bob",
            "--consumer",
            "--topic",
            TOPIC,
            "--group",
            GROUP,
        ],
    )
    .await;
    acl(&target, &["--allow-principal", "User:eve", "--operation", "Read", "--topic", TOPIC]).await;

    let before = settled(&sides, "the ACLs of both sides", |compared| {
        compared.seen.extra.len() == 1 && compared.new_users.len() == 2 && compared.missing.len() == 6
    })
    .await;
    assert_eq!(before.seen.extra[0].what, "User:eve may Read topic views");
    assert_eq!(before.seen.without_password, ["bob"]);
    let (what, without_password) = refused(&sides).await;
    assert_eq!(what.len(), 4, "{what:?}");
    assert_eq!(without_password, ["ann", "bob"]);
    consumes(&port, "ann", "ann's").await.unwrap_err();

    sides.copy(&first_writes(&sides).await, &before).await.unwrap();
    settled(&sides, "what was copied", |compared| {
        compared.missing.is_empty() && compared.new_users.is_empty()
    })
    .await;
    assert_eq!(refused(&sides).await, (Vec::new(), vec!["bob".to_owned()]));
    wait::until("ann to consume", LIMIT, async || Ok(consumes(&port, "ann", "ann's").await.ok()))
        .await
        .unwrap();
    // With a password, bob could consume too; nobody else could.
    let more = [password("bob"), password("carol")];
    assert!(set_scram_passwords(&sides.target.client, &more).await.unwrap().values().all(Result::is_ok));
    wait::until("the users", LIMIT, async || {
        Ok((list_scram_users(&sides.target.client).await?.len() == 3).then_some(()))
    })
    .await
    .unwrap();
    wait::until("bob to consume", LIMIT, async || Ok(consumes(&port, "bob", "bob's").await.ok()))
        .await
        .unwrap();
    // The broker lists a user before it accepts the password.
    let error = wait::until("carol to log in", LIMIT, async || {
        Ok(Some(consumes(&port, "carol", "carol's").await.unwrap_err())
            .filter(|error| !matches!(error, ClientError::Authentication { .. })))
    })
    .await
    .unwrap();
    assert_eq!(error.code(), Some(ResponseError::TopicAuthorizationFailed), "{error}");
    legacy.stop().await.unwrap();
    target.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_plan_that_copies_security_to_a_target_without_acls_is_refused_with_its_line() {
    let estate = KafkaMigration::start_with(with_acls()).await;
    let plan = format!("family: views\nsource: legacy\ntarget: towpath\ntopics: [{TOPIC}]\nsecurity: copy\n");
    let refused = estate.service().link("plan.yaml", &plan, &request()).await.err().unwrap().to_string();
    assert!(refused.starts_with("plan.yaml:5:11: target: towpath has no authorizer"), "{refused}");
    assert!(refused.contains("fix: remove `security: copy` from the plan"), "{refused}");
    estate.stop().await;
}
