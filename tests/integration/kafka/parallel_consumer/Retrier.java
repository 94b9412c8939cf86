import io.confluent.parallelconsumer.PCRetriableException;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the value of each record that it has processed. Arguments: bootstrap servers, and a key that always fails. */
public class Retrier {
    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", "ranker",
            "enable.auto.commit", "false",
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed",
            "heartbeat.interval.ms", "300");
        var options = ParallelConsumerOptions.<String, String>builder()
            .consumer(new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer()))
            .ordering(ParallelConsumerOptions.ProcessingOrder.KEY)
            .commitMode(ParallelConsumerOptions.CommitMode.PERIODIC_CONSUMER_SYNC)
            .commitInterval(Duration.ofMillis(200))
            .build();
        ParallelStreamProcessor<String, String> processor = ParallelStreamProcessor.createEosStreamProcessor(options);
        processor.subscribe(List.of("views"));
        processor.poll(record -> {
            if (record.key().equals(arguments[1])) {
                throw new PCRetriableException("this key fails");
            }
            System.out.println("processed " + record.value());
        });
    }
}
