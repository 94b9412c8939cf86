"""Kafka's command-line tools. The tools are Apache Kafka's; the commands and expectations are written here."""

import contextlib
import functools
from collections.abc import Callable, Iterator

import apache_kafka
from model import Suite, Test

from suites.tool_session import Mismatch, Session, run_test

TESTS: list[Test] = []
PROTOCOLS = ("classic", "consumer")


def test(function: Callable[[Session], None]) -> None:
    TESTS.append(Test(function.__name__, functools.partial(run_test, function)))


def test_with_each_protocol(function: Callable[[str, Session], None]) -> None:
    for protocol in PROTOCOLS:
        run = functools.partial(run_test, functools.partial(function, protocol))
        TESTS.append(Test(f"{function.__name__}/{protocol}", run))


def create_topic(tools: Session, records: int = 0, partitions: int = 1) -> None:
    tools.run(f"topics --create --topic NAME --partitions {partitions}", "Created topic NAME")
    if records:
        tools.run("console-producer --topic NAME", stdin="".join(f"record-{n}\n" for n in range(records)))


def consumer(protocol: str) -> str:
    return f"console-consumer --topic NAME --group NAME --consumer-property group.protocol={protocol}"


def producer(records: int, throughput: int = -1) -> str:
    return (
        f"producer-perf-test --topic NAME --record-size 100 --num-records {records} --throughput {throughput} "
        "--producer-props bootstrap.servers=BOOTSTRAP transaction.timeout.ms=600000"
    )


def create_open_transaction(tools: Session) -> str:
    """Leaves a transaction open at offset 0, and returns its producer ID."""
    create_topic(tools)
    with tools.background(f"{producer(1000, throughput=1)} --transactional-id NAME --transaction-duration-ms 600000"):
        # The last column is the start offset of the open transaction.
        output = tools.until("transactions describe-producers --topic NAME --partition 0", r"^\d+\s.*\s0\s*$")
    return output.strip().splitlines()[-1].split()[0]


def expect_aborted(tools: Session) -> None:
    """The last stable offset has moved, and a read_committed consumer skips the transaction."""
    tools.run("console-producer --topic NAME", stdin="after\n")
    read = "console-consumer --topic NAME --partition 0 --offset earliest --isolation-level read_committed"
    tools.run(f"{read} --max-messages 1", "^after$")


@contextlib.contextmanager
def stable_group(tools: Session, protocol: str) -> Iterator[None]:
    with tools.background(f"{consumer(protocol)} --from-beginning"):
        tools.until("consumer-groups --describe --group NAME --state", r"^NAME\s.*\sStable\s+1\s*$")
        yield


@test
def topics_lifecycle(tools: Session) -> None:
    tools.run("topics --create --topic NAME --partitions 2 --config retention.ms=3600000")
    tools.run("topics --create --topic NAME", "already exists", fails=True)
    tools.run("topics --alter --topic NAME --partitions 3")
    tools.until("topics --describe --topic NAME", r"PartitionCount: 3\s", "retention.ms=3600000", r"Isr: \d")
    tools.run("topics --delete --topic NAME")
    tools.until("topics --list", r"\A(?![\s\S]*NAME)")


@test
def configs_of_topics(tools: Session) -> None:
    create_topic(tools)
    tools.run("configs --topic NAME --alter --add-config cleanup.policy=[compact,delete],max.message.bytes=2000")
    tools.run("configs --topic NAME --alter --delete-config max.message.bytes")
    tools.until("configs --topic NAME --describe --all", "cleanup.policy=compact,delete ", "max.message.bytes=1048588 ")
    tools.run(
        "configs --topic NAME --alter --add-config retention.ms=soon", "InvalidConfigurationException", fails=True
    )


@test
def configs_describe_broker(tools: Session) -> None:
    tools.run("configs --broker 0 --describe --all", r"^\s+num.partitions=4 ", r"^\s+auto.create.topics.enable=true ")


@test
def configs_alter_broker(tools: Session) -> None:
    tools.run("configs --broker-defaults --alter --add-config log.retention.ms=700000000")
    tools.until("configs --broker-defaults --describe", "log.retention.ms=700000000 ")


@test
def configs_of_groups(tools: Session) -> None:
    tools.run("configs --group NAME --alter --add-config consumer.session.timeout.ms=50000")
    tools.until("configs --group NAME --describe", "consumer.session.timeout.ms=50000 ")
    tools.until("configs --entity-type groups --describe", "NAME")
    tools.run("configs --group NAME --alter --add-config consumer.session.timeout.ms=1", "Invalid", fails=True)
    tools.run("configs --group NAME --alter --delete-config consumer.session.timeout.ms")
    defaults = ("consumer.session.timeout.ms=45000 ", "consumer.heartbeat.interval.ms=5000 ")
    tools.until("configs --group NAME --describe --all", *defaults)


@test
def configs_of_quotas(tools: Session) -> None:
    tools.run("configs --user NAME --client NAME --alter --add-config producer_byte_rate=1024")
    tools.until("configs --user NAME --client NAME --describe", "producer_byte_rate=1024")


@test
def configs_of_scram_credentials(tools: Session) -> None:
    tools.run("configs --user NAME --alter --add-config SCRAM-SHA-512=[iterations=8192,password=NAME]")
    tools.until("configs --user NAME --describe", "SCRAM-SHA-512=iterations=8192")


@test
def acls(tools: Session) -> None:
    acl = "--allow-principal User:NAME --producer --topic NAME --transactional-id NAME"
    create_topic(tools)
    tools.run(f"acls --add {acl}")
    tools.until("acls --list --transactional-id NAME", "principal=User:NAME, host=., operation=WRITE")
    tools.run("configs --topic NAME --alter --add-config retention.ms=1", "AuthorizationException", fails=True)
    tools.run(f"acls --remove --force {acl}")
    tools.until("acls --list", r"\A(?![\s\S]*NAME)")


@test
def console_producer_and_consumer(tools: Session) -> None:
    create_topic(tools)
    parse = "--property parse.key=true --property parse.headers=true --compression-codec zstd"
    tools.run(f"console-producer --topic NAME {parse}", stdin="h:1\tkey\tvalue\n")
    show = "--property print.key=true --property print.headers=true --property print.offset=true"
    tools.run(f"console-consumer --topic NAME --from-beginning --max-messages 1 {show}", "^Offset:0\th:1\tkey\tvalue$")


@test_with_each_protocol
def console_consumer_with_pattern(protocol: str, tools: Session) -> None:
    create_topic(tools, records=1)
    options = f"--from-beginning --max-messages 1 --consumer-property group.protocol={protocol}"
    tools.run(f"console-consumer --include NAME.* {options}", "^record-0$")


@test
def get_offsets_and_delete_records(tools: Session) -> None:
    create_topic(tools, records=5)
    tools.run("get-offsets --topic NAME --time latest", "^NAME:0:5$")
    tools.run("get-offsets --topic NAME --time max-timestamp", "^NAME:0:[0-4]$")
    offsets = tools.file('{"version": 1, "partitions": [{"topic": "NAME", "partition": 0, "offset": 3}]}')
    tools.run(f"delete-records --offset-json-file {offsets}", "low_watermark: 3")
    tools.run("get-offsets --topic NAME --time earliest", "^NAME:0:3$")


@test
def get_offsets_earliest_local(tools: Session) -> None:
    create_topic(tools)
    tools.run("get-offsets --topic NAME --time earliest-local", "^NAME:0:0$")


@test_with_each_protocol
def consumer_groups_describe(protocol: str, tools: Session) -> None:
    create_topic(tools, records=3)
    with stable_group(tools, protocol):
        tools.until("consumer-groups --describe --group NAME", r"^NAME\s+NAME\s+0\s+3\s+3\s+0\s+\S{10,}\s+/127")
        tools.run("consumer-groups --describe --group NAME --members --verbose", r"console-consumer\s+1\s.*NAME:0")
        tools.run(f"consumer-groups --list --state stable --type {protocol}", rf"(?i)^NAME\s+{protocol}\s+Stable")
        tools.run("consumer-groups --delete --group NAME", "GroupNotEmptyException", fails=True)
        tools.run("consumer-groups --delete-offsets --group NAME --topic NAME", "subscribed", fails=True)


@test_with_each_protocol
def consumer_groups_reset_and_delete(protocol: str, tools: Session) -> None:
    create_topic(tools, records=5)
    tools.run(f"{consumer(protocol)} --from-beginning --max-messages 5", "^record-4$")
    reset = "consumer-groups --reset-offsets --group NAME --topic NAME --shift-by -2 --execute"
    tools.run(reset, r"^NAME\s+NAME\s+0\s+3\s*$")
    tools.run(f"{consumer(protocol)} --max-messages 1", "^record-3$")
    tools.run("consumer-groups --delete-offsets --group NAME --topic NAME", "Successful")
    tools.run("consumer-groups --delete --group NAME", "was successful")


@test
def consumer_groups_describe_unknown(tools: Session) -> None:
    tools.run("consumer-groups --describe --group NAME", "GroupIdNotFoundException", fails=True)


@test
def consumer_groups_upgrade_and_downgrade(tools: Session) -> None:
    create_topic(tools, partitions=2)
    with stable_group(tools, "classic"):
        with tools.background(consumer("consumer")) as upgraded:
            tools.until("consumer-groups --describe --group NAME --state", r"\suniform\s+Stable\s+2\s*$")
            one_partition_each = (r"console-consumer\s+1\s.*\strue\s*$", r"console-consumer\s+1\s.*\sfalse\s*$")
            tools.until("consumer-groups --describe --group NAME --members --verbose", *one_partition_each)
            upgraded.terminate()
            tools.until("groups --list", r"^NAME\s+Classic\s")
        tools.until("consumer-groups --describe --group NAME --members", r"console-consumer\s+2\s*$")


@test_with_each_protocol
def groups_list(protocol: str, tools: Session) -> None:
    create_topic(tools, records=1)
    tools.run(f"{consumer(protocol)} --from-beginning --max-messages 1")
    tools.run(f"groups --list --group-type {protocol}", rf"^NAME\s+{protocol.title()}\s+consumer\s*$")


@test_with_each_protocol
def verifiable_producer_and_consumer(protocol: str, tools: Session) -> None:
    tools.run("verifiable-producer --topic NAME --max-messages 100 --acks -1", '"sent":100,"acked":100')
    consume = f"verifiable-consumer --topic NAME --group-id NAME --group-protocol {protocol} --max-messages 100"
    tools.run(consume, '"partitions_assigned"', '"offsets_committed".*"success":true')


@test
def transactions_list_and_describe(tools: Session) -> None:
    producer_id = create_open_transaction(tools)
    ongoing = rf"^NAME\s+\d+\s+{producer_id}\s+Ongoing"
    tools.run("transactions list", ongoing)
    tools.run("transactions list --duration-filter 1 --transactional-id-pattern NAME.*", ongoing)
    tools.run("transactions describe --transactional-id NAME", rf"\s{producer_id}\s+\d+\s+Ongoing\s+600000\s.*NAME-0")
    tools.run("transactions describe --transactional-id NAME-unknown", "could not be found", fails=True)


@test
def transactions_find_hanging_and_abort(tools: Session) -> None:
    create_open_transaction(tools)
    # The coordinator knows the transaction, so it is not hanging.
    tools.run("transactions find-hanging --topic NAME --max-transaction-timeout 0", r"\ATopic\s.*\s*\Z")
    tools.run("transactions abort --topic NAME --partition 0 --start-offset 0")
    expect_aborted(tools)


@test
def transactions_force_terminate(tools: Session) -> None:
    create_open_transaction(tools)
    tools.run("transactions forceTerminateTransaction --transactionalId NAME")
    expect_aborted(tools)


@test
def transactional_producer_perf_test(tools: Session) -> None:
    create_topic(tools, partitions=3)
    tools.run(f"{producer(2000)} --transactional-id NAME --transaction-duration-ms 20", "^2000 records sent")
    tools.until("transactions describe --transactional-id NAME", r"\sCompleteCommit\s")
    read = "console-consumer --topic NAME --from-beginning --isolation-level read_committed --max-messages 2000"
    tools.run(f"{read} --formatter {apache_kafka.TOOLS}.consumer.NoOpMessageFormatter", "total of 2000 messages")


@test
def transactional_message_copier(tools: Session) -> None:
    create_topic(tools, records=200)
    tools.run("topics --create --topic NAME-copy --partitions 1")
    tools.run(
        f"run-class {apache_kafka.TOOLS}.TransactionalMessageCopier --broker-list BOOTSTRAP --input-topic NAME "
        "--input-partition 0 --output-topic NAME-copy --consumer-group NAME --transactional-id NAME "
        "--transaction-size 10 --enable-random-aborts --use-group-metadata",
        '"remaining":0',
    )
    read = "console-consumer --topic NAME-copy --partition 0 --offset earliest --isolation-level read_committed"
    copied = [line for line in tools.run(f"{read} --max-messages 200").splitlines() if line.startswith("record-")]
    if copied != [f"record-{n}" for n in range(200)]:
        raise Mismatch("the copy differs from the input")
    tools.run("consumer-groups --describe --group NAME", r"^NAME\s+NAME\s+0\s+200\s+200\s+0\s")


@test
def transaction_log_formatter(tools: Session) -> None:
    create_topic(tools)
    tools.run(f"{producer(1)} --transactional-id NAME")
    formatter = f"{apache_kafka.TOOLS}.consumer.TransactionLogMessageFormatter"
    with tools.background(f"console-consumer --topic __transaction_state --from-beginning --formatter {formatter}"):
        tools.until_logged('"transactionalId":"NAME"')


@test
def offsets_formatter(tools: Session) -> None:
    create_topic(tools)
    tools.run("consumer-groups --reset-offsets --group NAME --topic NAME --to-earliest --execute")
    formatter = f"{apache_kafka.TOOLS}.consumer.OffsetsMessageFormatter"
    with tools.background(f"console-consumer --topic __consumer_offsets --from-beginning --formatter {formatter}"):
        tools.until_logged('"group":"NAME","topic":"NAME","partition":0')


@test
def features_describe(tools: Session) -> None:
    levels = (r"group.version\s.*FinalizedVersionLevel: 1\s", r"transaction.version\s.*FinalizedVersionLevel: 2\s")
    tools.run("features describe", *levels)


@test
def features_downgrade_dry_run(tools: Session) -> None:
    tools.run("features downgrade --feature transaction.version=1 --dry-run", "can be downgraded")


@test
def broker_api_versions(tools: Session) -> None:
    apis = ("Produce", "Fetch", "AddPartitionsToTxn", "EndTxn", "TxnOffsetCommit", "ConsumerGroupHeartbeat")
    tools.run("broker-api-versions", *(rf"\s{api}\(\d+\): .*usable" for api in apis))


@test
def cluster_id_and_endpoints(tools: Session) -> None:
    tools.run("cluster cluster-id --bootstrap-server BOOTSTRAP", r"^Cluster ID: \S+")
    tools.run("cluster list-endpoints --bootstrap-server BOOTSTRAP", r"^0\s+127.0.0.1\s")


@test
def metadata_quorum(tools: Session) -> None:
    tools.run("metadata-quorum describe --status", r"^LeaderId:\s+\d")


@test
def log_dirs(tools: Session) -> None:
    create_topic(tools, records=1)
    tools.run("log-dirs --describe --topic-list NAME", '"partition":"NAME-0","size":[1-9]')


@test
def leader_election(tools: Session) -> None:
    create_topic(tools)
    tools.run("leader-election --election-type preferred --topic NAME --partition 0", "Valid replica already elected")


@test
def reassign_partitions(tools: Session) -> None:
    create_topic(tools)
    plan = tools.file('{"version": 1, "partitions": [{"topic": "NAME", "partition": 0, "replicas": [0]}]}')
    tools.run(f"reassign-partitions --execute --reassignment-json-file {plan}", "Successfully started")
    tools.until(f"reassign-partitions --verify --reassignment-json-file {plan}", "NAME-0 is completed")


@test
def client_metrics(tools: Session) -> None:
    tools.run("client-metrics --alter --name NAME --metrics org.apache.kafka.NAME --interval 60000")
    tools.until("client-metrics --list", "^NAME$")


@test
def producer_and_consumer_perf_test(tools: Session) -> None:
    tools.run(producer(5000), "^5000 records sent")
    tools.run("consumer-perf-test --topic NAME --messages 5000 --timeout 60000", ", 5000, ")


@test
def e2e_latency(tools: Session) -> None:
    create_topic(tools)
    tools.run("e2e-latency BOOTSTRAP NAME 50 all 100", "^Avg latency")


@test
def client_compatibility_test(tools: Session) -> None:
    supported = ("offsets-for-times", "cluster-id", "create-topics", "describe-acls", "describe-configs")
    tools.run(
        f"run-class {apache_kafka.TOOLS}.ClientCompatibilityTest --bootstrap-server BOOTSTRAP --topic NAME "
        f"--num-cluster-nodes {tools.attempt.cluster.broker_count} --idempotent-producer-supported true "
        f"--expect-record-too-large-exception false {' '.join(f'--{name}-supported true' for name in supported)}",
        "SUCCESS",
    )


def tests() -> list[Test]:
    apache_kafka.home()
    return TESTS


SUITE = Suite("kafka-tools", f"Kafka's tools {apache_kafka.VERSION}", tests, jobs=3)
