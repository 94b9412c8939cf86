//! Teams change topics, ACLs, quotas and users on both clusters, before and after the producer cutover.

use std::path::Path;

use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::protocol::StrBytes;
use towpath_api::exit;
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::{add_acls, list_acls, remove_acls};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side::{self, Source, Target};
use towpath_plans::acls::{self, Operation, ResourceType};
use towpath_plans::alarms::AlarmKind::{
    self, AccessNotCopied, AccessRemoved, ChangeNotFollowed, RetentionChanged, TopicSync,
};
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;
use towpath_wire::client::To;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, ConfigSource, NewPassword, QuotaEntity, alter_client_quotas, alter_configs,
    create_partitions, describe_client_quotas, describe_topic_configs, list_scram_users, set_scram_passwords,
};
use towpath_wire::scram::Hash;

use self::Expected::{Followed, Reported, Restored};
use super::estate::{Acl, FAMILY, LIMIT, PASSWORD, RestrictedService, TOPIC};
use super::migration::Command;

const MESSAGE_BYTES: Item = Item::Config("max.message.bytes");
const RETENTION_MS: Item = Item::Config("retention.ms");
const DIRTY_RATIO: Item = Item::Config("min.cleanable.dirty.ratio");
const QUOTA: &str = "producer_byte_rate";
/// The value of an ACL or a user.
const PRESENT: Option<&str> = Some("");

#[derive(Clone, Copy, Debug)]
enum Item {
    Config(&'static str),
    Partitions,
    /// The ACL with which this user may read the topic.
    Reader(&'static str),
    /// Of the producer.
    Quota,
    User(&'static str),
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    Followed,
    Restored(AlarmKind),
    /// The alarm lasts until the other cluster gets the same change.
    Reported(AlarmKind),
}

/// A side gets a new value of an item, or loses the item.
type Row = (Side, Item, Option<&'static str>, Expected);

const BEFORE_THE_CUTOVER: &[Row] = &[
    (Source, MESSAGE_BYTES, Some("2000000"), Followed),
    (Target, MESSAGE_BYTES, Some("3000000"), Reported(ChangeNotFollowed)),
    (Target, MESSAGE_BYTES, None, Restored(RetentionChanged)),
    (Source, DIRTY_RATIO, Some("0.3"), Followed),
    (Source, DIRTY_RATIO, None, Followed),
    (Source, RETENTION_MS, Some("500000000"), Followed),
    (Target, RETENTION_MS, Some("400000000"), Restored(RetentionChanged)),
    (Source, Item::Partitions, Some("2"), Followed),
    (Target, Item::Partitions, Some("3"), Reported(TopicSync)),
    (Source, Item::Reader("audit"), PRESENT, Followed),
    (Target, Item::Reader("audit"), None, Restored(AccessRemoved)),
    (Source, Item::User("audit"), PRESENT, Reported(AccessNotCopied)),
    (Source, Item::User("audit"), None, Reported(ChangeNotFollowed)),
    (Source, Item::Reader("audit"), None, Followed),
    (Target, Item::Reader("monitor"), PRESENT, Reported(ChangeNotFollowed)),
    (Source, Item::Quota, Some("50000000"), Followed),
    (Source, Item::Quota, Some("60000000"), Followed),
    (Target, Item::Quota, None, Restored(AccessRemoved)),
];

const AFTER_THE_CUTOVER: &[Row] = &[
    (Source, MESSAGE_BYTES, Some("4000000"), Followed),
    (Target, MESSAGE_BYTES, Some("5000000"), Followed),
    (Source, RETENTION_MS, Some("700000000"), Followed),
    (Source, RETENTION_MS, Some("600000000"), Reported(ChangeNotFollowed)),
    (Target, Item::Config("retention.bytes"), Some("900000000000000"), Reported(RetentionChanged)),
    (Target, DIRTY_RATIO, Some("0.2"), Followed),
    (Target, DIRTY_RATIO, None, Restored(RetentionChanged)),
    (Source, Item::Partitions, Some("4"), Followed),
    (Target, Item::Partitions, Some("5"), Followed),
    (Source, Item::Reader("archive"), PRESENT, Followed),
    (Source, Item::Reader("archive"), None, Reported(ChangeNotFollowed)),
    (Source, Item::Quota, None, Followed),
];

impl Item {
    /// What an alarm about the item mentions.
    fn name(self) -> &'static str {
        match self {
            Item::Config(name) | Item::Reader(name) | Item::User(name) => name,
            Item::Partitions => "partitions",
            Item::Quota => QUOTA,
        }
    }
}

fn may_read(user: &str) -> acls::Acl {
    acls::Acl {
        kind: ResourceType::Topic,
        name: TOPIC.into(),
        is_prefix: false,
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: Operation::Read,
        allows: true,
    }
}

fn producer() -> QuotaEntity {
    QuotaEntity([("user".to_owned(), Some("shop".to_owned()))].into())
}

impl RestrictedService {
    /// Runs both tables, and then changes configs while the service is stopped.
    pub async fn live_through_changes(&mut self, folder: &Path) {
        self.grant_everything().await;
        self.plan.push_str("security: copy\n");
        self.succeeds(Command::Link).await;
        for row in BEFORE_THE_CUTOVER {
            self.check(*row).await;
        }
        self.move_producers_when_ready(MoveKind::Cutover).await;
        for row in AFTER_THE_CUTOVER {
            self.check(*row).await;
        }

        self.service.close().await;
        self.write(Target, RETENTION_MS, Some("800000000")).await;
        self.write(Source, MESSAGE_BYTES, Some("6000000")).await;
        self.write(Target, MESSAGE_BYTES, Some("7000000")).await;
        self.await_value(Source, MESSAGE_BYTES, Some("6000000")).await;
        self.await_value(Target, MESSAGE_BYTES, Some("7000000")).await;
        // A closed service keeps its cache locked while it exists.
        let mut config = ServiceConfig::read(&folder.join("service.yaml")).unwrap();
        config.data = folder.join("standby");
        self.service = Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap();
        self.await_value(Source, RETENTION_MS, Some("800000000")).await;
        self.await_alarm(ChangeNotFollowed, MESSAGE_BYTES.name(), true).await;
        self.write(Source, MESSAGE_BYTES, Some("7000000")).await;
        self.await_alarm(ChangeNotFollowed, MESSAGE_BYTES.name(), false).await;
    }

    pub async fn grant_everything(&self) {
        self.add(&self.optional).await;
        for side in [Source, Target] {
            for (kind, name) in [(ResourceType::Cluster, "kafka-cluster"), (ResourceType::Topic, "*")] {
                let principal = "User:towpath".to_owned();
                let acl =
                    Acl { side, principal, allows: true, operation: Operation::All, kind, name: name.into() };
                self.add([&acl]).await;
            }
        }
    }

    /// The gates are inconclusive until they have observed new partitions.
    pub async fn move_producers_when_ready(&self, verb: MoveKind) {
        let mut output = String::new();
        let moved = wait::until("the move of the producers", LIMIT, async || {
            let (exit_code, text) = self.run(Command::Producers(verb), false).await;
            output = text;
            Ok((exit_code == exit::DONE).then_some(()))
        })
        .await;
        assert!(moved.is_ok(), "{output}");
    }

    pub async fn await_alarm(&self, kind: AlarmKind, text: &str, is_active: bool) {
        let mut alarms = Vec::new();
        let awaited = wait::until("the alarm", LIMIT, async || {
            let Ok(running) = self.service.family(FAMILY) else { return Ok(None) };
            alarms = status::family(&running).alarm_details;
            let is_listed = alarms.iter().any(|alarm| alarm.kind == kind && alarm.cause.contains(text));
            Ok((is_listed == is_active).then_some(()))
        })
        .await;
        assert!(awaited.is_ok(), "{kind:?} about {text} must be active: {is_active}; {alarms:#?}");
    }

    async fn check(&self, (side, item, value, expected): Row) {
        let before = self.read(side, item).await;
        self.write(side, item, value).await;
        let mut agreed = value;
        match expected {
            Followed => {}
            Restored(kind) => {
                self.await_alarm(kind, item.name(), true).await;
                agreed = before.as_deref();
            }
            Reported(kind) => {
                self.await_alarm(kind, item.name(), true).await;
                assert_eq!(self.read(side, item).await.as_deref(), value, "{item:?}");
                assert_eq!(self.read(side.other(), item).await, before, "{item:?}");
                self.write(side.other(), item, value).await;
                self.await_alarm(kind, item.name(), false).await;
            }
        }
        self.await_value(side.other(), item, agreed).await;
        self.await_value(side, item, agreed).await;
        // The link must have seen the agreement before the next row undoes it on one side.
        let running = self.service.family(FAMILY).unwrap();
        let compared = async || Ok(running.link.topic_sync.sync_topics().await.ok());
        wait::until("a comparison of the topics", LIMIT, compared).await.unwrap();
        running.access.as_ref().unwrap().sync().await;
    }

    async fn await_value(&self, side: Side, item: Item, value: Option<&str>) {
        let what = format!("{item:?} to be {value:?} on the {side}");
        let has_value = async || Ok((self.read(side, item).await.as_deref() == value).then_some(()));
        wait::until(&what, LIMIT, has_value).await.unwrap();
    }

    fn administered(&self, side: Side) -> Cluster {
        let client = self.cluster(side).admin.clone();
        Cluster { name: side.to_string(), id: client.cluster_id(), config: client.config().clone(), client }
    }

    async fn read(&self, side: Side, item: Item) -> Option<String> {
        let admin = &self.cluster(side).admin;
        match item {
            Item::Config(key) => {
                let mut described = describe_topic_configs(admin, &[TOPIC]).await.unwrap();
                let config = described.remove(TOPIC).unwrap().unwrap().remove(key).unwrap();
                if config.source == ConfigSource::Resource { config.value } else { None }
            }
            Item::Partitions => {
                Some(admin.metadata(&[TOPIC]).await.unwrap().topics[TOPIC].partitions.len().to_string())
            }
            Item::Reader(user) => {
                let listed = list_acls(&self.administered(side), side).await.unwrap().unwrap();
                listed.contains(&may_read(user)).then(String::new)
            }
            Item::Quota => {
                let quotas = describe_client_quotas(admin).await.unwrap();
                Some(quotas.get(&producer())?.get(QUOTA)?.to_string())
            }
            Item::User(user) => list_scram_users(admin).await.unwrap().contains_key(user).then(String::new),
        }
    }

    async fn write(&self, side: Side, item: Item, value: Option<&str>) {
        let admin = &self.cluster(side).admin;
        match (item, value) {
            (Item::Config(key), _) => {
                let change = match value {
                    Some(value) => ConfigChange::Set(key.into(), value.into()),
                    None => ConfigChange::Unset(key.into()),
                };
                alter_configs(admin, &ConfigResource::Topic(TOPIC.into()), &[change]).await.unwrap();
            }
            (Item::Partitions, _) => {
                create_partitions(admin, TOPIC, value.unwrap().parse().unwrap()).await.unwrap()
            }
            (Item::Reader(user), Some(_)) => {
                add_acls(&self.administered(side), side, &[may_read(user)]).await.unwrap()
            }
            (Item::Reader(user), None) => {
                remove_acls(&self.administered(side), side, &[may_read(user)]).await.unwrap()
            }
            (Item::Quota, _) => {
                let limit: Option<f64> = value.map(|limit| limit.parse().unwrap());
                let changes = [(producer(), [(QUOTA.to_owned(), limit)].into())].into();
                assert!(alter_client_quotas(admin, &changes).await.unwrap().values().all(Result::is_ok));
            }
            (Item::User(user), Some(_)) => {
                let new =
                    NewPassword { user: user.into(), mechanism: Hash::Sha512, password: PASSWORD.into() };
                assert!(set_scram_passwords(admin, &[new]).await.unwrap().values().all(Result::is_ok));
            }
            (Item::User(user), None) => {
                let deletion = ScramCredentialDeletion::default()
                    .with_name(StrBytes::from_static_str(user))
                    .with_mechanism(Hash::Sha512.number());
                let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
                let response = admin.send(To::Controller, request).await.unwrap();
                assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
            }
        }
    }
}
