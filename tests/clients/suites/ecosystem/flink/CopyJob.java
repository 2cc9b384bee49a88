import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.state.StateSnapshotContext;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;

/**
 * Copies `orders` to `invoices` exactly once, in an embedded Flink cluster. Arguments: the parallelism, and a checkpoint to restore.
 * Once the file `stop` exists, the job stops with a savepoint in `savepoints`.
 */
public final class CopyJob {
    private CopyJob() {
    }

    public static void main(String[] arguments) throws Exception {
        String brokers = System.getenv("BROKERS");
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.getExecutionEnvironment(configuration(arguments));
        // docs: begin
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(brokers)
            .setTopics("orders")
            .setGroupId("invoicing")
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .setProperty("isolation.level", "read_committed")
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(brokers)
            .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                .setTopic("invoices")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("invoicing")
            .setProperty("transaction.timeout.ms", "900000")
            .build();
        environment.enableCheckpointing(1000);
        // docs: end
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "orders").uid("orders")
            .transform("freeze", Types.STRING, new Freeze()).uid("freeze")
            .sinkTo(sink).uid("invoices");
        JobClient job = environment.executeAsync("copy");
        CompletableFuture<?> result = job.getJobExecutionResult();
        while (!result.isDone() && !Files.exists(Path.of("stop"))) {
            Thread.sleep(100);
        }
        if (!result.isDone()) {
            String directory = Path.of("savepoints").toAbsolutePath().toUri().toString();
            job.stopWithSavepoint(false, directory, SavepointFormatType.CANONICAL);
        }
        result.get();
    }

    private static Configuration configuration(String[] arguments) {
        Configuration configuration = Configuration.fromMap(Map.of(
            "parallelism.default", arguments[0],
            "execution.checkpointing.dir", Path.of("checkpoints").toAbsolutePath().toUri().toString(),
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
            "io.tmp.dirs", Path.of("").toAbsolutePath().toString(),
            "web.tmpdir", Path.of("").toAbsolutePath().toString(),
            "security.delegation.tokens.enabled", "false",
            "rest.bind-port", "0"));
        for (String key : new String[] {"rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host",
                                        "taskmanager.host", "taskmanager.bind-host"}) {
            configuration.setString(key, "127.0.0.1");
        }
        if (arguments.length > 1) {
            configuration.setString("execution.state-recovery.path", arguments[1]);
        }
        return configuration;
    }

    /**
     * Passes records on. Once the file `freeze` exists, it blocks its task between a snapshot and the notification that the
     * checkpoint is complete, and appends the checkpoint's id to `frozen`. The sink runs in the same task, so its transaction is
     * part of a completed checkpoint but remains uncommitted.
     */
    private static final class Freeze extends AbstractStreamOperator<String> implements OneInputStreamOperator<String, String> {
        private static final long serialVersionUID = 1;
        private boolean hasRecords;

        @Override
        public void processElement(StreamRecord<String> record) {
            hasRecords = true;
            output.collect(record);
        }

        @Override
        public void snapshotState(StateSnapshotContext context) throws Exception {
            super.snapshotState(context);
            if (hasRecords && Files.exists(Path.of("freeze"))) {
                long checkpoint = context.getCheckpointId();
                getContainingTask().getMailboxExecutorFactory().createExecutor(0).execute(() -> {
                    Files.writeString(Path.of("frozen"), checkpoint + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
                    Thread.sleep(Long.MAX_VALUE);
                }, "freeze");
            }
            hasRecords = false;
        }
    }
}
