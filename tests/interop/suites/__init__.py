"""The suites, in the order of the table."""

from suites import franz_go, kafka_python, kafka_tools, librdkafka

SUITES = [librdkafka.CLASSIC, librdkafka.CONSUMER, franz_go.SUITE, kafka_python.SUITE, kafka_tools.SUITE]
