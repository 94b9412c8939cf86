"""The sequences of requests. Each runs once on each broker, with the same seed and a name that is new there."""

from random import Random
from typing import Any

import batches
from batches import BASE_MS, batch, record
from codec import Message
from session import Session, values_of
from waiting import until

TIMEOUT_MS = 30_000
# Produce v12 and EndTxn v5 select the second version of the transaction protocol (KIP-890).
PRODUCE_VERSION, END_TXN_VERSION = 9, 3


def new_topic(name: str, configs: str = "", **fields: int) -> Message:
    pairs = [dict(zip(("Name", "Value"), it.split("="), strict=True)) for it in configs.split()]
    return {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": pairs} | fields


class Topic:
    def __init__(self, session: Session, name: str, configs: str = "", count: int = 1) -> None:
        self.session = session
        self.name = name
        created = session.call(
            "CreateTopics", 7, Topics=[new_topic(name, configs, NumPartitions=count)], timeoutMs=TIMEOUT_MS
        )
        assert values_of("ErrorCode", created) == [0], created
        self.id = created["Topics"][0]["TopicId"]
        for index in range(count):
            self.await_end(index, 0)

    def at(self, index: int = 0, **fields: Any) -> list[Message]:
        """One partition, under every field name that an API uses for it."""
        partitions = [{"Index": index, "Partition": index, "PartitionIndex": index} | fields]
        names = {"Name": self.name, "Topic": self.name, "TopicId": self.id}
        return [names | {"Partitions": partitions, "PartitionData": partitions, "PartitionIndexes": [index]}]

    def await_end(self, index: int, offset: int) -> None:
        query = {"ReplicaId": -1, "IsolationLevel": 1, "Topics": self.at(index, Timestamp=-1)}
        until(
            f"{self.name} is stable up to {offset}",
            lambda: values_of("Offset", self.session.call("ListOffsets", 2, **query))[0] >= offset,
            20,
        )

    def produce(self, label: str, data: bytes, version: int = PRODUCE_VERSION, index: int = 0, **fields: Any) -> None:
        request = {"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": self.at(index, Records=data)} | fields
        self.session.send("Produce", label, version, **request)

    def fetch(self, label: str, version: int = 12, index: int = 0, isolation: int = 0, **fields: int) -> None:
        topics = self.at(index, PartitionMaxBytes=1 << 20, **fields)
        self.session.send("Fetch", label, version, IsolationLevel=isolation, Topics=topics)


def validation(session: Session, name: str, random: Random) -> None:
    strict = "cleanup.policy=compact message.timestamp.after.max.ms=1000"
    kinds = [(f"codec {codec}", codec, "") for codec in batches.COMPRESS]
    kinds += [
        ("strict", random.randrange(2), strict),
        ("append time", random.randrange(2), "message.timestamp.type=LogAppendTime"),
    ]
    for number, (kind, codec, configs) in enumerate(kinds):
        samples = batches.samples(codec)
        # Each batch has its own partition, so that one difference does not shift the offsets of the others.
        topic = Topic(session, f"{name}-{number}", configs, len(samples))
        for index, (label, data) in enumerate(samples.items()):
            topic.produce(f"{label} [{kind}]", data, index=index)
            topic.fetch(f"{label} [{kind}]", index=index)


def old_formats(session: Session, name: str, random: Random) -> None:
    topic = Topic(session, name, count=4)
    for version, magic in enumerate([0, 0, 1, 1]):
        for codec in (0, batches.GZIP):
            topic.produce(f"old format [codec {codec}]", batches.old_message(magic, codec), version, version)
        topic.fetch(f"old format [of v{version}]", index=version)
    topic.produce("zstd too early", batch([record(0)], batches.ZSTD), 6)


def log(session: Session, name: str, random: Random) -> None:
    topic = Topic(session, name)
    for version in [it for it in session.versions["Produce"] if it >= 3]:
        records = [record(it, value=random.randbytes(9)) for it in range(random.randint(1, 5))]
        data = batch(records, random.randrange(4), BaseTimestamp=BASE_MS + random.randrange(50))
        topic.produce("good", data, version)
        topic.produce("unknown partition", data, version, 9)
        topic.produce("invalid acks", data, version, Acks=2)
    session.send("ListOffsets", "largest timestamp", ReplicaId=-1, Topics=topic.at(Timestamp=-3))
    for version in session.versions["DeleteRecords"]:
        for offset in (version, 999, -5):
            session.send("DeleteRecords", f"to {offset}", version, Topics=topic.at(Offset=offset), TimeoutMs=TIMEOUT_MS)
    for version in session.versions["Fetch"]:
        for offset in (0, random.randrange(2, 9), 999):
            topic.fetch(f"from {offset}", version, FetchOffset=offset)
        topic.fetch("unknown partition", version, 9)
        topic.fetch("future epoch", version, FetchOffset=2, CurrentLeaderEpoch=99)
    for version in session.versions["ListOffsets"]:
        for time in [*range(-6, 1), BASE_MS + random.randrange(50), BASE_MS + 999]:
            label = f"at {time}" if time <= 0 else f"at base+{time - BASE_MS}"
            session.send("ListOffsets", label, version, ReplicaId=-1, Topics=topic.at(Timestamp=time))
    for version in session.versions["OffsetForLeaderEpoch"]:
        for epoch in (-1, 0, 99):
            session.send("OffsetForLeaderEpoch", f"epoch {epoch}", version, Topics=topic.at(LeaderEpoch=epoch))


def idempotence(session: Session, name: str, random: Random) -> None:
    topic = Topic(session, name)
    for version in session.versions["InitProducerId"]:
        producer = session.send("InitProducerId", "idempotent", version, TransactionalId=None)["ProducerId"]
    steps = [(0, it) for it in range(7)] + [(0, 6), (0, 0), (0, 9), (1, 3), (1, 0), (0, 7)]
    for epoch, sequence in steps + [(random.randrange(3), random.randrange(4)) for _ in range(20)]:
        data = batch([record(0)], ProducerId=producer, Epoch=epoch, Sequence=sequence)
        topic.produce(f"idempotent [epoch {epoch} sequence {sequence}]", data)
    topic.fetch("idempotent")
    session.send("DescribeProducers", "idempotent", Topics=topic.at())


def topics(session: Session, name: str, random: Random) -> None:
    Topic(session, name)
    for version in session.versions["Metadata"]:
        for label, queried in {"known": name, "unknown": "absent", "invalid": "a/b"}.items():
            session.send("Metadata", label, version, Topics=[{"Name": queried}])
    invalid = {
        "exists": new_topic(name),
        "invalid name": new_topic(".."),
        "no partitions": new_topic("new", NumPartitions=0),
        "no replicas": new_topic("new", ReplicationFactor=0),
    }
    for version in session.versions["CreateTopics"]:
        for label, topic in (invalid | {"good": new_topic(f"{name}-{version}")}).items():
            session.send("CreateTopics", label, version, Topics=[topic], timeoutMs=TIMEOUT_MS)
    configs = """unknown=1 retention.ms=x retention.ms=-2 retention.ms=-1 retention.bytes=-2 cleanup.policy=x
        cleanup.policy=
        cleanup.policy=compact,delete compression.type=x compression.type=zstd segment.bytes=1 segment.ms=0
        max.message.bytes=-1 min.insync.replicas=0 min.cleanable.dirty.ratio=2 max.compaction.lag.ms=0 preallocate=TRUE
        message.timestamp.type=x delete.retention.ms=-1 compression.gzip.level=99 flush.messages=0"""
    for config in configs.split():
        session.send(
            "CreateTopics", config, 4, Topics=[new_topic("new", config)], validateOnly=True, timeoutMs=TIMEOUT_MS
        )
        resource = new_topic(name, config) | {"ResourceType": 2, "ResourceName": name, "ConfigurationKeys": None}
        session.send("IncrementalAlterConfigs", config, Resources=[resource], ValidateOnly=True)
    session.send("DescribeConfigs", "topic", Resources=[resource])
    for version in session.versions["CreatePartitions"]:
        for label in ("more", "same"):
            grown = {"Name": name, "Count": version + 2, "Assignments": None}
            session.send("CreatePartitions", label, version, Topics=[grown], TimeoutMs=TIMEOUT_MS)
    for version in session.versions["DeleteTopics"]:
        doomed = Topic(session, f"{name}-deleted-{version}").name
        for label in ("known", "unknown"):
            session.send(
                "DeleteTopics", label, version, TopicNames=[doomed], Topics=[{"Name": doomed}], TimeoutMs=TIMEOUT_MS
            )


def groups(session: Session, name: str, random: Random) -> None:
    topic = Topic(session, name, count=2)
    for version in session.versions["FindCoordinator"]:
        session.send("FindCoordinator", "group", version, Key=name, CoordinatorKeys=[name])
    commits = {
        "good": topic.at(CommittedOffset=random.randrange(99)),
        "unknown partition": topic.at(9),
        "large metadata": topic.at(CommittedMetadata="m" * 5000),
    }
    for version in session.versions["OffsetCommit"]:
        for label, offsets in commits.items():
            session.send("OffsetCommit", label, version, GroupId=name, Topics=offsets)
    # Kafka 3.9 removes an empty group with its last offset, and Kafka 4 does not, so this offset stays.
    session.send("OffsetCommit", "good", GroupId=name, Topics=topic.at(1))
    for label, group in {"known": name, "unknown": "absent"}.items():
        query: Message = {"GroupId": group, "Topics": topic.at()}
        for version in session.versions["OffsetFetch"]:
            session.send("OffsetFetch", label, version, Groups=[query], **query)
        for version in session.versions["DescribeGroups"]:
            session.send("DescribeGroups", label, version, Groups=[group])
        session.send("OffsetDelete", label, **query)
        session.send("DeleteGroups", label, GroupsNames=[group])
    for version in session.versions["JoinGroup"]:
        group = f"{name}-{version}"
        member: Message = {"GroupId": group, "SessionTimeoutMs": TIMEOUT_MS, "RebalanceTimeoutMs": TIMEOUT_MS}
        member |= {"ProtocolType": "test", "ProtocolName": "p", "Protocols": [{"Name": "p", "Metadata": b"m"}]}
        session.send("JoinGroup", "short session", version, **member | {"SessionTimeoutMs": 1})
        member["MemberId"] = session.send("JoinGroup", "first", version, **member)["MemberId"]
        if version >= 4:
            session.send("JoinGroup", "with an ID", version, **member)
        own = [{"MemberId": member["MemberId"], "Assignment": b"a"}]
        member |= {"GenerationId": 1, "Assignments": own, "Members": own, "Groups": [group], "GroupsNames": [group]}
        for state in ("member", "left"):
            for api in ("SyncGroup", "Heartbeat", "DescribeGroups", "DeleteGroups", "LeaveGroup"):
                session.send(api, state, random.choice(session.versions[api]), **member)
                if api == "Heartbeat":
                    session.send("ListGroups", state, StatesFilter=["Stable"])


def transactions(session: Session, name: str, random: Random) -> None:
    topic = Topic(session, name)
    session.send("FindCoordinator", "transaction", 3, Key=name, KeyType=1)
    session.send("InitProducerId", "invalid timeout", TransactionalId=name, TransactionTimeoutMs=-1)
    producer = session.send("InitProducerId", "transactional", TransactionalId=name, TransactionTimeoutMs=60_000)
    ids = {"TransactionalId": name, "ProducerId": producer["ProducerId"], "ProducerEpoch": 0}
    session.send("EndTxn", "not begun", END_TXN_VERSION, **ids)
    for version in range(END_TXN_VERSION + 1):
        added = ids | {"Topics": [{"Name": name, "Partitions": [0]}]}
        session.send("AddPartitionsToTxn", "good", version, **{f"V3AndBelow{key}": it for key, it in added.items()})
        data = batch(
            [record(0)], Attributes=batches.TRANSACTIONAL, ProducerId=ids["ProducerId"], Epoch=0, Sequence=version
        )
        topic.produce("transactional", data, TransactionalId=name)
        topic.fetch("open transaction", isolation=1)
        session.send("DescribeTransactions", "open", TransactionalIds=[name])
        session.send("EndTxn", "wrong epoch", version, **ids | {"ProducerEpoch": 9})
        session.send("EndTxn", "good", version, Committed=random.choice([True, False]), **ids)
        topic.await_end(0, 2 * (version + 1))
        topic.fetch("ended transaction", isolation=1)


def acls_and_quotas(session: Session, name: str, random: Random) -> None:
    acl: Message = {"ResourceType": 2, "ResourceName": name, "ResourcePatternType": 3, "PatternType": 3}
    acl |= {"Principal": "User:other", "Host": "*", "Operation": random.randint(2, 8), "PermissionType": 3}
    acl |= {f"{key}Filter": it for key, it in acl.items()}
    for version in session.versions["CreateAcls"]:
        session.send("CreateAcls", "no name", version, Creations=[acl | {"ResourceName": ""}])
        created = session.send("CreateAcls", "good", version, Creations=[acl])
        if values_of("ErrorCode", created) == [0]:
            until("the ACL is visible", lambda: session.call("DescribeAcls", 1, **acl)["Resources"], 20)
        session.send("DescribeAcls", "good", version, **acl)
        session.send("DeleteAcls", "good", version, Filters=[acl])
        until("the ACL is gone", lambda: not session.call("DescribeAcls", 1, **acl)["Resources"], 20)
    entity = [{"EntityType": "user", "EntityName": name, "Match": name}]
    for version in session.versions["AlterClientQuotas"]:
        for key, value in [("unknown", 1), *(("producer_byte_rate", it) for it in (-1, 0, 1.5, 1000))]:
            entry = {"Entity": entity, "Ops": [{"Key": key, "Value": value}]}
            session.send("AlterClientQuotas", f"{key}={value}", version, Entries=[entry])
        until("the quota is visible", lambda: session.call("DescribeClientQuotas", 0, Components=entity)["Entries"], 20)
        session.send("DescribeClientQuotas", "user", version, Components=entity)


ALL = [validation, old_formats, log, idempotence, topics, groups, transactions, acls_and_quotas]
