import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupListing;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.SecurityDisabledException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.AppInfoParser;

/** A stand-in for kafdrop 4.2: the calls behind its pages, made with the Java client that it bundles. */
public final class TopicBrowserSuite {
    private static final String BROKERS = System.getenv("BROKERS");
    private static final TopicPartition FIRST = new TopicPartition("orders", 0);
    private static final TopicPartition SECOND = new TopicPartition("orders", 1);
    /** The timestamp of order 0. It is later than those of the transaction markers, which a search by time also finds. */
    private static final long BASE_MS = System.currentTimeMillis() + TimeUnit.MINUTES.toMillis(30);

    private final Admin admin = Admin.create(Map.of("bootstrap.servers", BROKERS));
    /** One consumer without a group serves all pages. */
    private final KafkaConsumer<String, String> consumer = new KafkaConsumer<>(
        Map.of("bootstrap.servers", BROKERS, "isolation.level", "read_committed", "max.poll.records", 100),
        new StringDeserializer(), new StringDeserializer());

    public static void main(String[] arguments) {
        System.out.println("program Topic browser (stand-in) | Java client " + AppInfoParser.getVersion());
        TopicBrowserSuite browser = new TopicBrowserSuite();
        Checks.check("lists brokers and ACLs; creates, describes and deletes topics", browser::administer);
        Checks.check("pages through committed records by offset and by time", browser::browse);
        Checks.check("lists consumer groups with their offsets", browser::listGroups);
        System.out.println("finished");
        System.exit(0);
    }

    private void administer() throws Exception {
        eventually("the brokers", Set.of(BROKERS.split(",")),
            () -> Set.copyOf(Checks.get(admin.describeCluster().nodes()).stream().map(TopicBrowserSuite::address).toList()));
        Checks.refused(SecurityDisabledException.class, admin.describeAcls(AclBindingFilter.ANY).values());
        short replicas = (short) BROKERS.split(",").length;
        Checks.get(admin.createTopics(List.of(
            new NewTopic("orders", 2, replicas).configs(Map.of("retention.ms", "86400000")),
            new NewTopic("scratch", 1, replicas))).all());
        eventually("the partition counts", Map.of("orders", 2, "scratch", 1), this::partitionCounts);
        ConfigResource orders = new ConfigResource(ConfigResource.Type.TOPIC, "orders");
        eventually("the retention", "86400000",
            () -> Checks.get(admin.describeConfigs(List.of(orders)).all()).get(orders).get("retention.ms").value());
        Checks.get(admin.deleteTopics(List.of("scratch")).all());
        eventually("the partition counts", Map.of("orders", 2), this::partitionCounts);
    }

    /** The first partition has orders 0 to 49 and a commit marker, ten aborted records and a marker, then orders 50 to 99. */
    private void browse() throws Exception {
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", BROKERS, "transactional.id", "orders"),
                                                new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            write(producer, 0, 50, true);
            write(producer, -10, 0, false);
            write(producer, 50, 100, true);
        }
        List<TopicPartition> partitions = List.of(FIRST, SECOND);
        eventually("the end offsets", Map.of(FIRST, 113L, SECOND, 0L), () -> consumer.endOffsets(partitions));
        Checks.equal(consumer.beginningOffsets(partitions), Map.of(FIRST, 0L, SECOND, 0L), "the start offsets");
        Checks.equal(page(0, 20), orders(0, 20), "the first page");
        Checks.equal(page(40, 20), orders(40, 60), "the page across the aborted transaction");
        long offset = consumer.offsetsForTimes(Map.of(FIRST, BASE_MS + 80)).get(FIRST).offset();
        Checks.equal(page(offset, 20), orders(80, 100), "the page from a timestamp");
    }

    private void listGroups() throws Exception {
        Map<TopicPartition, OffsetAndMetadata> offsets = Map.of(FIRST, new OffsetAndMetadata(30), SECOND, new OffsetAndMetadata(0));
        admin.alterConsumerGroupOffsets("billing", offsets).all().get(2, TimeUnit.MINUTES);
        eventually("the groups", List.of("billing"),
            () -> Checks.get(admin.listConsumerGroups().all()).stream().map(ConsumerGroupListing::groupId).toList());
        Checks.equal(Checks.get(admin.listConsumerGroupOffsets("billing").partitionsToOffsetAndMetadata()), offsets, "the offsets");
    }

    private static String address(Node node) {
        return node.host() + ":" + node.port();
    }

    private Map<String, Integer> partitionCounts() {
        Map<String, Integer> counts = new HashMap<>();
        consumer.listTopics().forEach((topic, partitions) -> counts.put(topic, partitions.size()));
        counts.keySet().removeIf(topic -> topic.startsWith("__"));
        return counts;
    }

    private static List<String> orders(int from, int to) {
        return IntStream.range(from, to).mapToObj(number -> "order " + number).toList();
    }

    private static void write(KafkaProducer<String, String> producer, int from, int to, boolean commit) {
        producer.beginTransaction();
        for (int number = from; number < to; number++) {
            producer.send(new ProducerRecord<>(FIRST.topic(), FIRST.partition(), BASE_MS + number, null, "order " + number));
        }
        producer.flush();
        if (commit) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
    }

    /** Reads one page. kafdrop gives up after three empty polls; this waits longer, so that it does not depend on the machine's load. */
    private List<String> page(long offset, int size) {
        consumer.assign(List.of(FIRST));
        consumer.seek(FIRST, offset);
        List<String> values = new ArrayList<>();
        for (int polls = 0; values.size() < size && polls < 300; polls++) {
            consumer.poll(Duration.ofMillis(200)).forEach(record -> values.add(record.value()));
        }
        return values.subList(0, Math.min(size, values.size()));
    }

    /** Waits for a value. The brokers of a cluster apply a metadata change at slightly different times. */
    private static void eventually(String what, Object expected, Callable<Object> observe) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(2);
        while (System.nanoTime() < deadline) {
            try {
                if (expected.equals(observe.call())) {
                    return;
                }
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof RetriableException)) {
                    throw error;
                }
            }
            Thread.sleep(200);
        }
        Checks.equal(observe.call(), expected, what);
    }
}
