import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The Java side of a steady load: {@code SteadyClient produce|consume key=value...}. traffic.py starts it and describes its output.
 * Keys that contain a dot are client properties. A value starts with the monotonic time at which its record was due.
 */
public class SteadyClient {
    static final long BUCKET_NS = 50_000;
    static final long REPORT_NS = 100_000_000;
    static final long TICK_NS = 1_000_000;

    static final Map<String, String> options = new HashMap<>();
    static final Map<String, Object> properties = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        for (String argument : List.of(arguments).subList(1, arguments.length)) {
            String[] pair = argument.split("=", 2);
            options.put(pair[0], pair[1]);
            if (pair[0].contains(".")) properties.put(pair[0], pair[1]);
        }
        String[] topics = options.get("topics").split(",");
        if (arguments[0].equals("produce")) {
            produce(topics);
        } else {
            for (String topic : topics) new Thread(() -> consume(topic)).start();
        }
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static int number(String key) {
        return Integer.parseInt(options.get(key));
    }

    /** Sends records on a fixed schedule, through each producer in turn, until the standard input ends. */
    static void produce(String[] topics) {
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        for (int index = 0; index < number("producers"); index++) {
            producers.add(new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer()));
            producers.get(index).partitionsFor(topics[index % topics.length]);
        }
        Thread stop = new Thread(() -> new java.util.Scanner(System.in).hasNext());
        stop.start();
        Random random = new Random(1);
        byte[] value = new byte[number("bytes")];
        random.nextBytes(value);
        int keys = number("keys");
        double intervalNs = 1e9 / number("rate");
        long start = System.nanoTime();
        long sent = 0;
        while (stop.isAlive()) {
            long now = System.nanoTime();
            for (long due; (due = start + (long) (sent * intervalNs)) <= now; sent++) {
                int index = (int) (sent % producers.size());
                byte[] key = keys == 0 ? null : Integer.toString(random.nextInt(keys)).getBytes();
                // The producer copies the value before it returns.
                ByteBuffer.wrap(value).putLong(due);
                producers.get(index).send(new ProducerRecord<>(topics[index % topics.length], key, value), (metadata, error) -> {
                    if (error != null) fail(error);
                });
            }
            LockSupport.parkNanos(TICK_NS);
        }
        producers.forEach(KafkaProducer::flush);
        System.out.println("sent " + sent);
        System.exit(0);
    }

    /** Reads one topic in a group of its own, and reports the latency of every record. */
    static void consume(String topic) {
        Map<String, Object> own = new HashMap<>(properties);
        own.put("group.id", properties.get("group.id") + "-" + topic);
        var consumer = new KafkaConsumer<>(own, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                System.out.println("assigned");
            }
        });
        Map<Long, Integer> buckets = new HashMap<>();
        long reportAt = System.nanoTime();
        while (true) {
            var records = consumer.poll(Duration.ofMillis(500));
            long now = System.nanoTime();
            records.forEach(record -> buckets.merge((now - ByteBuffer.wrap(record.value()).getLong()) / BUCKET_NS, 1, Integer::sum));
            if (now >= reportAt) {
                StringBuilder line = new StringBuilder("received");
                buckets.forEach((bucket, count) -> line.append(' ').append(bucket).append(':').append(count));
                System.out.println(line);
                buckets.clear();
                reportAt = now + REPORT_NS;
            }
        }
    }
}
