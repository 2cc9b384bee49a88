import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The Java worker of share_support.py, which describes its output. It runs until it is killed. Arguments: GROUP TOPIC. */
public final class ShareWorker {
    private static final Set<String> RENEWED = new HashSet<>();

    private ShareWorker() {
    }

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", System.getenv("BROKERS"), "group.id", arguments[0],
            "share.acknowledgement.mode", "explicit", "max.poll.records", 20, "reconnect.backoff.max.ms", 500);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[1]));
            while (true) {
                try {
                    process(consumer);
                } catch (KafkaException error) {
                    System.out.println("error " + error);
                    Thread.sleep(100);
                }
            }
        }
    }

    private static void process(KafkaShareConsumer<String, String> consumer) {
        List<ConsumerRecord<String, String>> accepted = new ArrayList<>();
        for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
            AcknowledgeType type = decide(record);
            report(type.name().toLowerCase(Locale.ROOT), record);
            consumer.acknowledge(record, type);
            if (type == AcknowledgeType.ACCEPT) {
                accepted.add(record);
            }
        }
        consumer.commitSync(Duration.ofSeconds(10)).forEach((partition, error) -> {
            if (error.isEmpty()) {
                accepted.stream().filter(it -> it.partition() == partition.partition()).forEach(it -> report("confirmed", it));
            }
        });
    }

    private static AcknowledgeType decide(ConsumerRecord<String, String> record) {
        if (record.value().equals("timed")) {
            System.out.println("late " + (System.currentTimeMillis() - record.timestamp()));
        }
        return switch (record.value()) {
            case "query" -> new File("outage").exists() ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            case "reject" -> AcknowledgeType.REJECT;
            case "poison" -> AcknowledgeType.RELEASE;
            case "retry" -> record.deliveryCount().orElseThrow() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            // The next poll returns a renewed record again.
            case "slow" -> RENEWED.add(record.partition() + "/" + record.offset()) ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
            default -> AcknowledgeType.ACCEPT;
        };
    }

    private static void report(String event, ConsumerRecord<String, String> record) {
        System.out.println(event + " " + record.partition() + " " + record.offset() + " " + record.deliveryCount().orElseThrow());
    }
}
