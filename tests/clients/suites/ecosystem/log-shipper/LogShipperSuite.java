import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.AppInfoParser;

/** A stand-in for Logstash: the Java client that its Kafka plugin 12.1 bundles, with the plugin's default settings. */
public final class LogShipperSuite {
    private static final Map<String, Object> COMMON = Map.of(
        "bootstrap.servers", System.getenv("BROKERS"), "request.timeout.ms", 40_000, "receive.buffer.bytes", 32_768);
    private static final List<String> CODECS = List.of("none", "gzip", "snappy", "lz4", "zstd");
    private static final List<String> WRITTEN = new ArrayList<>();

    private LogShipperSuite() {
    }

    public static void main(String[] arguments) {
        System.out.println("program Log shipper (stand-in) | Java client " + AppInfoParser.getVersion());
        Map<String, Object> classic = Map.of("group.id", "classic", "session.timeout.ms", 10_000);
        Checks.check("writes to new topics with `acks=1` and every codec; two consumers read them by pattern", () -> {
            ship();
            expect(classic, false, WRITTEN);
        });
        Checks.check("reads with static members, and with `group.protocol=consumer`", () -> {
            expect(Map.of("group.id", "static", "session.timeout.ms", 10_000), true, WRITTEN);
            expect(Map.of("group.id", "consumer", "group.protocol", "consumer"), false, WRITTEN);
        });
        Checks.check("resumes from automatically committed offsets after all brokers are killed", () -> {
            int before = WRITTEN.size();
            Checks.control("kill");
            Checks.control("start");
            ship();
            expect(classic, false, WRITTEN.subList(before, WRITTEN.size()));
        });
        System.out.println("finished");
    }

    /** Writes 200 events with each codec. The first write creates the codec's topic. */
    private static void ship() throws Exception {
        for (String codec : CODECS) {
            Map<String, Object> settings = new HashMap<>(COMMON);
            settings.putAll(Map.of("acks", "1", "linger.ms", 5, "compression.type", codec));
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                List<Future<?>> acknowledgements = new ArrayList<>();
                for (int count = 0; count < 200; count++) {
                    String event = "{\"message\":\"event " + WRITTEN.size() + "\"}";
                    WRITTEN.add(event);
                    acknowledgements.add(producer.send(new ProducerRecord<>("logs-" + codec, "host-" + count, event)));
                }
                for (Future<?> acknowledgement : acknowledgements) {
                    acknowledgement.get(2, TimeUnit.MINUTES);
                }
            }
        }
    }

    /** Runs a group of two consumer threads until they have read as many events as expected, and compares the events. */
    private static void expect(Map<String, Object> group, boolean isStatic, List<String> expected) throws Exception {
        Queue<String> events = new ConcurrentLinkedQueue<>();
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(3);
        BooleanSupplier isDone = () -> events.size() >= expected.size() || System.nanoTime() > deadline;
        List<CompletableFuture<Void>> threads = new ArrayList<>();
        for (int thread = 0; thread < 2; thread++) {
            Map<String, Object> settings = new HashMap<>(COMMON);
            settings.putAll(group);
            settings.put("auto.offset.reset", "earliest");
            if (isStatic) {
                settings.put("group.instance.id", "shipper-" + thread);
            }
            threads.add(CompletableFuture.runAsync(() -> consume(settings, events, isDone), task -> new Thread(task).start()));
        }
        threads.forEach(CompletableFuture::join);
        Checks.equal(events.size(), expected.size(), "the number of events of " + group);
        Checks.isTrue(events.stream().sorted().toList().equals(expected.stream().sorted().toList()), "the events differ");
    }

    private static void consume(Map<String, Object> settings, Queue<String> events, BooleanSupplier isDone) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(Pattern.compile("logs-.*"));
            while (!isDone.getAsBoolean()) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> events.add(record.value()));
            }
        }
    }
}
