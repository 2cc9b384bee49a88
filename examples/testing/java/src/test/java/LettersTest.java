import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

/** Run with {@code mvn test}. */
class LettersTest {
    @Test
    void producerSurvivesTheLossOfItsLeader() throws Exception {
        try (var milena = new Milena(3);
             var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", milena.bootstrapServers()),
                     new StringSerializer(), new StringSerializer())) {
            milena.call("POST", "/topics?name=letters");
            assertEquals(0, producer.send(new ProducerRecord<>("letters", "first")).get().offset());

            int leader = milena.call("GET", "/leader?topic=letters").get("leader").getAsInt();
            milena.call("POST", "/nodes/" + leader + "/kill");

            assertEquals(1, producer.send(new ProducerRecord<>("letters", "second")).get().offset());
        }
    }
}
