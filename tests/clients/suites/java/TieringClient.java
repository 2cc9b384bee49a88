import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Future;
import java.util.zip.CRC32;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The Java client of the tiering suite. It runs each input line, {@code COMMAND BROKERS TOPIC PARTITION ARGUMENTS...}, and prints
 * one line: {@code ok} and the results, or {@code error} and the exception. A record is printed as {@code OFFSET:TIMESTAMP:CRC}.
 */
public final class TieringClient {
    private static final int VALUE_BYTES = 8000;
    private static final Random RANDOM = new Random(1);
    private static final Map<String, OffsetSpec> OFFSET_SPECS = Map.of(
        "-1", OffsetSpec.latest(), "-2", OffsetSpec.earliest(), "-4", OffsetSpec.earliestLocal(),
        "-5", OffsetSpec.latestTiered(), "-6", OffsetSpec.earliestPendingUpload());

    private final String brokers;
    private final TopicPartition partition;
    private final List<String> results = new ArrayList<>();

    private TieringClient(String brokers, TopicPartition partition) {
        this.brokers = brokers;
        this.partition = partition;
    }

    private void addRecord(long offset, long timestamp, byte[] value) {
        CRC32 crc = new CRC32();
        crc.update(value);
        results.add(offset + ":" + timestamp + ":" + crc.getValue());
    }

    /** Writes {@code count} records for each outcome: commit, abort, or plain for no transaction. */
    private void write(int count, List<String> outcomes) throws Exception {
        boolean transactional = !outcomes.contains("plain");
        Map<String, Object> config = transactional
            ? Map.of("bootstrap.servers", brokers, "transactional.id", "java")
            : Map.of("bootstrap.servers", brokers);
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (transactional) {
                producer.initTransactions();
            }
            for (String outcome : outcomes) {
                if (transactional) {
                    producer.beginTransaction();
                }
                send(producer, count);
                if (outcome.equals("commit")) {
                    producer.commitTransaction();
                } else if (outcome.equals("abort")) {
                    producer.abortTransaction();
                }
            }
        }
    }

    private void send(KafkaProducer<byte[], byte[]> producer, int count) throws Exception {
        byte[][] values = new byte[count][VALUE_BYTES];
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (byte[] value : values) {
            RANDOM.nextBytes(value);
            sent.add(producer.send(new ProducerRecord<>(partition.topic(), partition.partition(), null, value)));
            Thread.sleep(2);
        }
        for (int index = 0; index < count; index++) {
            RecordMetadata metadata = sent.get(index).get();
            addRecord(metadata.offset(), metadata.timestamp(), values[index]);
        }
    }

    private void read(long from, long end, String isolation) {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "isolation.level", isolation,
            "auto.offset.reset", "none", "fetch.max.wait.ms", 50);
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, from);
            long deadline = System.nanoTime() + Duration.ofSeconds(60).toNanos();
            while (consumer.position(partition) < end) {
                Checks.isTrue(System.nanoTime() < deadline, "the consumer is stuck at offset " + consumer.position(partition));
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(50))) {
                    addRecord(record.offset(), record.timestamp(), record.value());
                }
            }
        }
    }

    /** Looks up timestamps, which may be the negative constants of ListOffsets. */
    private void listOffsets(List<String> timestamps) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            for (String timestamp : timestamps) {
                OffsetSpec spec = OFFSET_SPECS.getOrDefault(timestamp, OffsetSpec.forTimestamp(Long.parseLong(timestamp)));
                results.add(String.valueOf(admin.listOffsets(Map.of(partition, spec)).partitionResult(partition).get().offset()));
            }
        }
    }

    private static String run(List<String> words) throws Exception {
        TieringClient client = new TieringClient(words.get(1), new TopicPartition(words.get(2), Integer.parseInt(words.get(3))));
        switch (words.get(0)) {
            case "write" -> client.write(Integer.parseInt(words.get(4)), words.subList(5, words.size()));
            case "read" -> client.read(Long.parseLong(words.get(4)), Long.parseLong(words.get(5)), words.get(6));
            case "offsets" -> client.listOffsets(words.subList(4, words.size()));
            default -> throw new IllegalArgumentException("unknown command " + words.get(0));
        }
        return String.join(" ", client.results);
    }

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                System.out.println("ok " + run(List.of(line.split(" "))));
            } catch (Exception | AssertionError error) {
                System.out.println("error " + error.toString().replace('\n', ' '));
            }
        }
    }
}
