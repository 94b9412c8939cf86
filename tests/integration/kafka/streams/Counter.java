import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/** Counts the records of `views`, and writes each new count to `totals`. Arguments: bootstrap servers, guarantee, state folder. */
public class Counter {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("application.id", "ranker");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("processing.guarantee", arguments[1]);
        settings.put("state.dir", arguments[2]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("commit.interval.ms", 100);
        settings.put("producer.transaction.timeout.ms", 60000);
        // Otherwise the group keeps a stopped instance until its session ends.
        settings.put("main.consumer.internal.leave.group.on.close", true);

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("views")
            .groupBy((key, value) -> "all", Grouped.as("by-key"))
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .mapValues(count -> count.toString())
            .to("totals");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
