import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Reads payments ("ACCOUNT AMOUNT") from `input`, repartitions them by account, and writes each new total ("COUNT SUM") from a
 * RocksDB store to `output`. Arguments: bootstrap servers, state folder.
 */
public class Sums {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("application.id", "sums");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("state.dir", arguments[1]);
        settings.put("num.stream.threads", 2);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // One output for each input.
        settings.put("statestore.cache.max.bytes", 0);
        // The group waits this long for a killed instance.
        settings.put("consumer.session.timeout.ms", 6000);
        settings.put("consumer.heartbeat.interval.ms", 500);

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("input")
            .groupBy((key, payment) -> payment.split(" ")[0])
            .aggregate(() -> "0 0", (account, payment, total) -> (field(total, 0) + 1) + " " + (field(total, 1) + field(payment, 1)))
            .toStream()
            .to("output");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }

    private static long field(String text, int index) {
        return Long.parseLong(text.split(" ")[index]);
    }
}
