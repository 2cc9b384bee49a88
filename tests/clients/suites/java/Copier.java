import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Copies a topic until it is killed, committing each poll and its offsets in a transaction. Arguments: FROM TO. */
public final class Copier {
    private Copier() {
    }

    private static Map<String, Object> consumer(String group) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", System.getenv("BROKERS"));
        config.put("group.id", group);
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", "earliest");
        config.put("isolation.level", "read_committed");
        config.put("max.poll.records", 100);
        config.put("session.timeout.ms", 3000);
        config.put("heartbeat.interval.ms", 500);
        return config;
    }

    /** Returns only on an error, after which the caller starts again. */
    private static void copy(String from, String to) {
        Map<String, Object> config = Map.of("bootstrap.servers", System.getenv("BROKERS"), "transactional.id", to);
        try (KafkaConsumer<byte[], byte[]> consumer =
                 new KafkaConsumer<>(consumer(to), new ByteArrayDeserializer(), new ByteArrayDeserializer());
             KafkaProducer<byte[], byte[]> producer =
                 new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            consumer.subscribe(List.of(from));
            while (true) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    producer.send(new ProducerRecord<>(to, record.partition(), record.key(), record.value()));
                    offsets.put(new TopicPartition(from, record.partition()), new OffsetAndMetadata(record.offset() + 1));
                }
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.commitTransaction();
            }
        }
    }

    public static void main(String[] arguments) {
        while (true) {
            try {
                copy(arguments[0], arguments[1]);
            } catch (KafkaException error) {
                System.err.println("restarting after error: " + error);
            }
        }
    }
}
