import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Checks that the Java client's transactions are atomic, including when the server is killed. */
public final class TransactionSuite {
    private static final Duration POLL = Duration.ofMillis(200);
    private static final int COPIED = 3_000;

    private TransactionSuite() {
    }

    static KafkaProducer<String, String> producer(String id, int timeoutMs) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", Checks.BOOTSTRAP);
        config.put("transactional.id", id);
        config.put("transaction.timeout.ms", timeoutMs);
        KafkaProducer<String, String> producer =
            new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static KafkaConsumer<String, String> consumer(String group, String isolation) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", Checks.BOOTSTRAP);
        config.put("group.id", group);
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", "earliest");
        config.put("isolation.level", isolation);
        config.put("max.poll.records", 100);
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    static void create(String topic, int partitions) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", Checks.BOOTSTRAP))) {
            Checks.get(admin.createTopics(List.of(new NewTopic(topic, partitions, (short) -1))).all());
        }
    }

    /** Returns all values currently in the topic, sorted. */
    static List<String> read(String topic, int partitions, String isolation) {
        List<TopicPartition> assigned = new ArrayList<>();
        for (int partition = 0; partition < partitions; partition++) {
            assigned.add(new TopicPartition(topic, partition));
        }
        List<String> values = new ArrayList<>();
        try (KafkaConsumer<String, String> consumer = consumer("reader", isolation)) {
            consumer.assign(assigned);
            consumer.seekToBeginning(assigned);
            Map<TopicPartition, Long> ends = consumer.endOffsets(assigned);
            while (assigned.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                consumer.poll(POLL).forEach(record -> values.add(record.value()));
            }
        }
        values.sort(null);
        return values;
    }

    static void send(KafkaProducer<String, String> producer, String topic, int partitions, String value) {
        for (int partition = 0; partition < partitions; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value + partition));
        }
    }

    static void ends() throws Exception {
        create("tx.ends", 3);
        try (KafkaProducer<String, String> producer = producer("tx.ends", 60_000)) {
            producer.beginTransaction();
            send(producer, "tx.ends", 3, "a");
            producer.commitTransaction();
            producer.beginTransaction();
            send(producer, "tx.ends", 3, "b");
            producer.flush();
            producer.abortTransaction();
            producer.beginTransaction();
            send(producer, "tx.ends", 3, "c");
            producer.flush();
            Checks.equal(read("tx.ends", 3, "read_committed"), List.of("a0", "a1", "a2"), "while one is open");
            Checks.equal(read("tx.ends", 3, "read_uncommitted").size(), 9, "all records");
            producer.commitTransaction();
        }
        // Transaction markers are written after the EndTxn response.
        List<String> all = List.of("a0", "a1", "a2", "c0", "c1", "c2");
        for (int i = 0; i < 50 && !read("tx.ends", 3, "read_committed").equals(all); i++) {
            Thread.sleep(100);
        }
        Checks.equal(read("tx.ends", 3, "read_committed"), all, "in the end");
    }

    static void fencing() throws Exception {
        create("tx.fencing", 1);
        KafkaProducer<String, String> zombie = producer("tx.fencing", 60_000);
        zombie.beginTransaction();
        send(zombie, "tx.fencing", 1, "zombie");
        zombie.flush();
        try (KafkaProducer<String, String> producer = producer("tx.fencing", 60_000)) {
            producer.beginTransaction();
            send(producer, "tx.fencing", 1, "live");
            producer.commitTransaction();
        }
        try {
            zombie.commitTransaction();
            throw new AssertionError("the zombie has committed");
        } catch (ProducerFencedException | InvalidProducerEpochException fenced) {
            // Expected: the producer is fenced.
        } finally {
            zombie.close(Duration.ZERO);
        }
        Checks.equal(read("tx.fencing", 1, "read_committed"), List.of("live0"), "committed");
    }

    static void offsets() throws Exception {
        create("tx.offsets", 1);
        TopicPartition partition = new TopicPartition("tx.offsets", 0);
        try (KafkaProducer<String, String> producer = producer("tx.offsets", 60_000);
             KafkaConsumer<String, String> consumer = consumer("tx.offsets", "read_committed")) {
            consumer.subscribe(List.of("tx.offsets"));
            for (int i = 0; i < 100 && consumer.assignment().isEmpty(); i++) {
                consumer.poll(POLL);
            }
            // Complete the consumer's first offset fetch; otherwise it would reuse that response for the next call.
            consumer.position(partition);
            for (int offset : new int[] {5, 7}) {
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), consumer.groupMetadata());
                if (offset == 5) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
                Checks.equal(consumer.committed(Set.of(partition)).get(partition).offset(), 5L, "committed offset");
            }
        }
    }

    static void timeout() throws Exception {
        create("tx.timeout", 1);
        KafkaProducer<String, String> producer = producer("tx.timeout", 1_000);
        producer.beginTransaction();
        send(producer, "tx.timeout", 1, "late");
        producer.flush();
        Thread.sleep(4_000);
        try {
            producer.commitTransaction();
            throw new AssertionError("a transaction that took too long was committed");
        } catch (KafkaException expected) {
            producer.close(Duration.ZERO);
        }
        Checks.equal(read("tx.timeout", 1, "read_committed"), List.of(), "committed");
    }

    /** Copies the available records and returns their count. Starts again after an error. */
    private static int copy(String from, String to) throws Exception {
        int copied = 0;
        try (KafkaProducer<String, String> producer = producer("tx.copier", 10_000);
             KafkaConsumer<String, String> consumer = consumer("tx.copier", "read_committed")) {
            consumer.subscribe(List.of(from));
            for (int idle = 0; idle < 15; ) {
                ConsumerRecords<String, String> records = consumer.poll(POLL);
                idle = records.isEmpty() ? idle + 1 : 0;
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (ConsumerRecord<String, String> record : records) {
                    producer.send(new ProducerRecord<>(to, record.key(), record.value()));
                    offsets.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
                }
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.commitTransaction();
                copied += records.count();
            }
        }
        return copied;
    }

    static void kills() throws Exception {
        create("tx.from", 2);
        create("tx.to", 3);
        List<String> expected = new ArrayList<>();
        try (KafkaProducer<String, String> producer = producer("tx.source", 60_000)) {
            producer.beginTransaction();
            for (int i = 0; i < COPIED; i++) {
                String value = String.format("%05d", i);
                expected.add(value);
                producer.send(new ProducerRecord<>("tx.from", value, value));
            }
            producer.commitTransaction();
        }
        Thread killer = new Thread(() -> {
            try {
                for (int i = 0; i < 3; i++) {
                    Thread.sleep(2_500);
                    Checks.control("kill");
                    Checks.control("start");
                }
            } catch (Exception error) {
                System.err.println(error);
            }
        });
        killer.start();
        for (int attempt = 0; attempt < 20; attempt++) {
            try {
                copy("tx.from", "tx.to");
                if (!killer.isAlive()) {
                    break;
                }
            } catch (KafkaException error) {
                System.err.println("restarting after error: " + error);
            }
        }
        killer.join();
        List<String> found = read("tx.to", 3, "read_committed");
        Map<String, Integer> counts = new TreeMap<>();
        found.forEach(value -> counts.merge(value, 1, Integer::sum));
        long doubled = counts.values().stream().filter(count -> count > 1).count();
        Checks.equal(doubled + " doubled, " + (COPIED - counts.size()) + " lost", "0 doubled, 0 lost", "copy");
        Checks.equal(found, expected, "the copy");
    }

    public static void main(String[] arguments) throws ExecutionException {
        Checks.check("committed transactions are read in full, and aborted ones not at all", TransactionSuite::ends);
        Checks.check("a producer fenced by its successor cannot commit", TransactionSuite::fencing);
        Checks.check("offsets are committed and aborted with their transaction", TransactionSuite::offsets);
        Checks.check("a transaction that times out is aborted", TransactionSuite::timeout);
        Checks.check("a copier neither loses nor duplicates records while the server is killed", TransactionSuite::kills);
        System.out.println("finished");
        System.exit(0);
    }
}
