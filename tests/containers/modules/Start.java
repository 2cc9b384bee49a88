import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

import java.util.function.Supplier;

/** Starts a container with one of the three classes of Java's module. */
public class Start {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        DockerImageName image = DockerImageName.parse(arguments[1]);
        DockerImageName confluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        switch (arguments[0]) {
            case "apache" -> {
                var container = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"));
                serve(container, container::getBootstrapServers);
            }
            case "confluent" -> {
                var container = new ConfluentKafkaContainer(confluent);
                serve(container, container::getBootstrapServers);
            }
            default -> {
                var container = new org.testcontainers.containers.KafkaContainer(confluent);
                serve(arguments[0].endsWith("kraft") ? container.withKraft() : container, container::getBootstrapServers);
            }
        }
    }

    private static void serve(GenericContainer<?> container, Supplier<String> address) throws Exception {
        try (container) {
            container.start();
            System.out.println("bootstrap " + address.get());
            System.in.readAllBytes();
        }
    }
}
