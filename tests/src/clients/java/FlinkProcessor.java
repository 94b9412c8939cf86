import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.RestOptions;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * `Processor` as a Flink job in an embedded cluster, which counts the records of each partition. When the file `stop` appears beside
 * the state folder, the job stops with a savepoint, writes its path to the file `savepoint`, and deletes `stop`. The next job restores it.
 */
public class FlinkProcessor {
    public static void main(String[] arguments) throws Exception {
        Path state = Path.of(arguments[2]);
        Path stop = state.resolveSibling("stop");
        Path savepoint = state.resolveSibling("savepoint");
        Configuration settings = new Configuration();
        settings.set(RestOptions.BIND_ADDRESS, "127.0.0.1");
        settings.set(RestartStrategyOptions.RESTART_STRATEGY, "none");
        if (Files.exists(savepoint)) {
            settings.set(StateRecoveryOptions.SAVEPOINT_PATH, Files.readString(savepoint));
            settings.set(StateRecoveryOptions.SAVEPOINT_IGNORE_UNCLAIMED_STATE, true);
        }
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        environment.enableCheckpointing(500);
        // The old sink's state names transactions of the other cluster.
        String sinkId = "ranker-" + UUID.randomUUID();
        var source = KafkaSource.<Tuple3<Integer, Long, List<byte[]>>>builder()
            .setBootstrapServers(arguments[1])
            .setTopics("views")
            .setGroupId("ranker")
            .setDeserializer(new Reader())
            .build();
        var sink = KafkaSink.<Tuple3<Integer, Long, List<byte[]>>>builder()
            .setBootstrapServers(arguments[1])
            .setRecordSerializer((result, context, timestamp) -> output(result))
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(sinkId)
            .setProperty("transaction.timeout.ms", "900000")
            .build();
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "views").uid("views")
            .keyBy(input -> input.f0, Types.INT)
            .reduce((total, input) -> Tuple3.of(input.f0, total.f1 + 1, input.f2)).uid("counts")
            .sinkTo(sink).uid(sinkId);
        JobClient job = environment.executeAsync();
        while (!Files.exists(stop) && !job.getJobExecutionResult().isDone()) {
            Thread.sleep(50);
        }
        Files.writeString(savepoint, job.stopWithSavepoint(false, state.toUri().toString(), SavepointFormatType.CANONICAL).get());
        System.out.println("stopped");
        Files.delete(stop);
        System.exit(0);
    }

    private static ProducerRecord<byte[], byte[]> output(Tuple3<Integer, Long, List<byte[]>> result) {
        System.out.println("processed " + result.f0);
        var record = new ProducerRecord<>("totals", result.f0, result.f0.toString().getBytes(), result.f1.toString().getBytes());
        for (int index = 0; index < result.f2.size(); index += 2) {
            record.headers().add(new String(result.f2.get(index)), result.f2.get(index + 1));
        }
        return record;
    }

    /** Reads a record as its partition, the count 1, and the alternating keys and values of its headers. */
    private static class Reader implements KafkaRecordDeserializationSchema<Tuple3<Integer, Long, List<byte[]>>> {
        public void deserialize(ConsumerRecord<byte[], byte[]> record, Collector<Tuple3<Integer, Long, List<byte[]>>> collector) {
            List<byte[]> headers = new ArrayList<>();
            record.headers().forEach(header -> headers.addAll(List.of(header.key().getBytes(), header.value())));
            collector.collect(Tuple3.of(record.partition(), 1L, headers));
        }

        public TypeInformation<Tuple3<Integer, Long, List<byte[]>>> getProducedType() {
            return Types.TUPLE(Types.INT, Types.LONG, Types.LIST(Types.PRIMITIVE_ARRAY(Types.BYTE)));
        }
    }
}
