import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.util.backoff.FixedBackOff;

/** A Spring application that copies `orders` to `invoices` in transactions, and moves invalid orders to a dead-letter topic. */
@Configuration
@EnableKafka
public class Invoicing {
    private final String brokers = System.getenv("BROKERS");

    public static void main(String[] arguments) {
        new AnnotationConfigApplicationContext(Invoicing.class);
    }

    @Bean
    KafkaAdmin admin() {
        return new KafkaAdmin(Map.of("bootstrap.servers", brokers));
    }

    @Bean
    KafkaAdmin.NewTopics topics() {
        return new KafkaAdmin.NewTopics(
            TopicBuilder.name("orders").partitions(2).build(),
            TopicBuilder.name("orders-dlt").partitions(2).build(),
            TopicBuilder.name("invoices").partitions(1).config("retention.ms", "86400000").build());
    }

    // docs: begin
    @Bean
    DefaultKafkaProducerFactory<String, String> producers() {
        return new DefaultKafkaProducerFactory<>(
            Map.of("bootstrap.servers", brokers, "transactional.id", "invoicing-"),
            new StringSerializer(), new StringSerializer());
    }

    @Bean
    KafkaTemplate<String, String> template() {
        return new KafkaTemplate<>(producers());
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(
            Map.of("bootstrap.servers", brokers, "isolation.level", "read_committed", "auto.offset.reset", "earliest"),
            StringDeserializer::new, StringDeserializer::new));
        factory.getContainerProperties().setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers()));
        // Invalid records go to orders-dlt. Other failures are retried.
        var afterRollback = new DefaultAfterRollbackProcessor<String, String>(
            new DeadLetterPublishingRecoverer(template()), new FixedBackOff(500, FixedBackOff.UNLIMITED_ATTEMPTS), template(), true);
        afterRollback.addNotRetryableExceptions(IllegalArgumentException.class);
        factory.setAfterRollbackProcessor(afterRollback);
        return factory;
    }
    // docs: end

    @Bean
    Listener listener() {
        return new Listener(template());
    }

    public record Listener(KafkaTemplate<String, String> template) {
        /** The invoice is written before the order is validated, so that an invalid order has a record to roll back. */
        @KafkaListener(topics = "orders", groupId = "invoicing", concurrency = "2")
        public void invoice(String order) {
            template.send("invoices", order).join();
            if (order.endsWith("invalid")) {
                throw new IllegalArgumentException(order);
            }
        }
    }
}
