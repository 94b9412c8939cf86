import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * Measures a cluster with Kafka's Java clients and their default settings. A line has "figure", a name and a value, or "window", a
 * load's name, and the start and the end of its measurement.
 */
public final class DefaultClients {
    private static final long SECOND = 1_000_000_000L;
    private static final Duration POLL = Duration.ofMillis(100);

    private final byte[] value = new byte[500];
    private final List<String> topics = new ArrayList<>();
    private final Map<String, Object> cluster;
    private final Admin admin;
    private final long leadIn;
    private final long length;

    private DefaultClients(Map<String, Object> cluster, Admin admin, long leadIn, long length) {
        this.cluster = cluster;
        this.admin = admin;
        this.leadIn = leadIn;
        this.length = length;
        new Random(1).nextBytes(value);
    }

    /** The arguments are the bootstrap servers, and the uncounted and the measured seconds of each load. */
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> cluster = Map.of("bootstrap.servers", arguments[0]);
        try (Admin admin = Admin.create(cluster)) {
            long leadIn = Long.parseLong(arguments[1]) * SECOND;
            var clients = new DefaultClients(cluster, admin, leadIn, Long.parseLong(arguments[2]) * SECOND);
            clients.steady("200 records/s", 200, 1);
            clients.transactions();
            clients.steady("10 MB/s", 20_000, 12);
            clients.onePartition();
            admin.deleteTopics(clients.topics).all().get();
        }
    }

    /** Each key is the record's scheduled time, so a producer that falls behind cannot hide its delay. */
    private void steady(String name, long perSecond, int partitions) throws Exception {
        String topic = createTopic(partitions);
        try (var producer = producer(Map.of()); var consumer = consumer(topic, Map.of())) {
            producer.send(new ProducerRecord<>(topic, Long.MIN_VALUE, value)).get();
            while (consumer.poll(POLL).isEmpty()) {
                // The consumer is joining its group.
            }
            long start = System.nanoTime(), from = start + leadIn, measured = perSecond * length / SECOND;
            var received = CompletableFuture.supplyAsync(() -> receive(consumer, from, measured));
            List<Long> acknowledged = Collections.synchronizedList(new ArrayList<>());
            for (long index = 0; index < perSecond * leadIn / SECOND + measured; index++) {
                long due = start + index * SECOND / perSecond;
                while (System.nanoTime() < due) LockSupport.parkNanos(500_000);
                producer.send(new ProducerRecord<>(topic, due, value), (metadata, error) -> {
                    if (error == null && due >= from) acknowledged.add(System.nanoTime() - due);
                });
            }
            producer.flush();
            long nowMs = System.currentTimeMillis(), fromMs = nowMs - (System.nanoTime() - from) / 1_000_000;
            System.out.println("window\t" + name + "\t" + fromMs + "\t" + nowMs);
            if (acknowledged.size() != measured) throw new IllegalStateException(name + ": some sends failed");
            print(name + ": acknowledgement p50, ms", percentile(acknowledged, 0.5));
            print(name + ": acknowledgement p99, ms", percentile(acknowledged, 0.99));
            print(name + ": produce to consume p50, ms", percentile(received.get(), 0.5));
        }
    }

    private static List<Long> receive(KafkaConsumer<Long, byte[]> consumer, long from, long count) {
        List<Long> latencies = new ArrayList<>();
        while (latencies.size() < count) {
            for (var record : consumer.poll(POLL)) {
                if (record.key() >= from) latencies.add(System.nanoTime() - record.key());
            }
        }
        return latencies;
    }

    private void onePartition() throws Exception {
        String topic = createTopic(1);
        var producer = producer(Map.of());
        producer.send(new ProducerRecord<>(topic, value)).get();
        long from = System.nanoTime() + leadIn;
        var bytes = new AtomicLong();
        while (System.nanoTime() < from + length) {
            producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
                long now = System.nanoTime();
                if (error == null && now >= from && now < from + length) bytes.addAndGet(value.length);
            });
        }
        // A slow cluster would need minutes for the rest of the buffer.
        producer.close(Duration.ZERO);
        print("one partition, MB/s", bytes.get() / 1e6 * SECOND / length);
    }

    /** A consume-transform-produce loop with one record in each transaction. */
    private void transactions() throws Exception {
        String input = createTopic(1), output = createTopic(3);
        try (var producer = producer(Map.of())) {
            for (long key = 0; key < 1_000 * (leadIn + length) / SECOND; key++) {
                producer.send(new ProducerRecord<>(input, key, new byte[0]));
            }
        }
        Map<String, Object> oneByOne =
            Map.of("isolation.level", "read_committed", "enable.auto.commit", false, "max.poll.records", 1);
        try (var producer = producer(Map.of("transactional.id", output)); var consumer = consumer(input, oneByOne)) {
            producer.initTransactions();
            while (consumer.poll(POLL).isEmpty()) {
                // The consumer is joining its group.
            }
            List<Long> rounds = new ArrayList<>();
            long from = System.nanoTime() + leadIn;
            for (long began = System.nanoTime(); began < from + length; began = System.nanoTime()) {
                var records = consumer.poll(POLL);
                if (records.isEmpty()) continue;
                producer.beginTransaction();
                records.forEach(record -> producer.send(new ProducerRecord<>(output, record.key(), value)));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();
                if (began >= from) rounds.add(System.nanoTime() - began);
            }
            print("transaction round p50, ms", percentile(rounds, 0.5));
        }
    }

    private String createTopic(int partitions) throws Exception {
        String name = "clients-" + UUID.randomUUID();
        admin.createTopics(List.of(new NewTopic(name, partitions, (short) -1))).all().get();
        topics.add(name);
        return name;
    }

    private KafkaProducer<Long, byte[]> producer(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(cluster);
        all.putAll(settings);
        return new KafkaProducer<>(all, new LongSerializer(), new ByteArraySerializer());
    }

    private KafkaConsumer<Long, byte[]> consumer(String topic, Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(cluster);
        all.putAll(Map.of("group.id", topic, "auto.offset.reset", "earliest"));
        all.putAll(settings);
        var consumer = new KafkaConsumer<>(all, new LongDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    private static double percentile(List<Long> nanoseconds, double share) {
        Collections.sort(nanoseconds);
        return nanoseconds.get((int) Math.ceil(share * nanoseconds.size()) - 1) / 1e6;
    }

    private static void print(String name, double figure) {
        System.out.println("figure\t" + name + "\t" + figure);
    }
}
