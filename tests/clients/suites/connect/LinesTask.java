import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** Returns a few lines per poll, each poll in one transaction. The source offset is the number of lines returned. */
public final class LinesTask extends SourceTask {
    private static final int LINES_AT_ONCE = 20;
    private static final int PAUSE_MS = 20;

    private Map<String, String> partition;
    private String topic;
    private List<String> lines;
    private int next;

    @Override
    public void start(Map<String, String> config) {
        partition = Map.of("file", config.get("file"));
        topic = config.get("topic");
        try {
            lines = Files.readAllLines(Path.of(config.get("file")));
        } catch (IOException error) {
            throw new ConnectException(error);
        }
        Map<String, Object> offset = context.offsetStorageReader().offset(partition);
        next = offset == null ? 0 : ((Number) offset.get("given")).intValue();
    }

    @Override
    public List<SourceRecord> poll() throws InterruptedException {
        Thread.sleep(PAUSE_MS);
        List<SourceRecord> records = new ArrayList<>();
        for (int last = Math.min(next + LINES_AT_ONCE, lines.size()); next < last; next++) {
            Map<String, Integer> offset = Map.of("given", next + 1);
            records.add(new SourceRecord(partition, offset, topic, Schema.STRING_SCHEMA, lines.get(next)));
        }
        return records.isEmpty() ? null : records;
    }

    @Override
    public void stop() {
    }

    @Override
    public String version() {
        return "1";
    }
}
