import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Properties;
import java.util.stream.Collectors;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/** Counts the words of a topic exactly once, until it is killed: FROM TO STATE_DIRECTORY [KEY=VALUE...]. */
public final class WordCount {
    private WordCount() {
    }

    private static Properties config(String[] arguments) {
        Properties config = new Properties();
        config.put("application.id", "words");
        config.put("bootstrap.servers", System.getenv("BROKERS"));
        config.put("state.dir", arguments[2]);
        config.put("processing.guarantee", "exactly_once_v2");
        // Disable the cache so that every count update is emitted.
        config.put("statestore.cache.max.bytes", "0");
        config.put("commit.interval.ms", "100");
        config.put("transaction.timeout.ms", "3000");
        for (String setting : List.of(arguments).subList(3, arguments.length)) {
            String[] parts = setting.split("=", 2);
            config.put(parts[0], parts[1]);
        }
        return config;
    }

    private static String address(HostInfo host) {
        return host.host() + ":" + host.port();
    }

    /** Returns the instance with the active task of a word, those with standbys, and the count in the local store. */
    private static String query(KafkaStreams streams, String word) {
        try {
            KeyQueryMetadata hosts = streams.queryMetadataForKey("counts", word, Serdes.String().serializer());
            var store = StoreQueryParameters.fromNameAndType("counts", QueryableStoreTypes.<String, Long>keyValueStore());
            Long count = streams.store(store.enableStaleStores().withPartition(hosts.partition())).get(word);
            String standbys = hosts.standbyHosts().stream().map(WordCount::address).collect(Collectors.joining(","));
            return address(hosts.activeHost()) + " " + standbys + " " + count;
        } catch (RuntimeException error) {
            return error.toString();
        }
    }

    /** Serves interactive queries: GET /WORD. */
    private static void serve(KafkaStreams streams, HostInfo host) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress(host.host(), host.port()), 0);
        server.createContext("/", exchange -> {
            byte[] body = query(streams, exchange.getRequestURI().getPath().substring(1)).getBytes(StandardCharsets.UTF_8);
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.start();
    }

    public static void main(String[] arguments) throws IOException {
        Properties config = config(arguments);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(arguments[0], Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with("by-word", Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts"))
            .toStream()
            .to(arguments[1], Produced.with(Serdes.String(), Serdes.Long()));
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            System.err.println("a thread is replaced: " + error);
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
        if (config.containsKey("application.server")) {
            serve(streams, HostInfo.buildFromEndpoint(config.getProperty("application.server")));
        }
    }
}
