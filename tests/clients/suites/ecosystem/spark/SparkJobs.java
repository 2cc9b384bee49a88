import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.spark.api.java.JavaSparkContext;
import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.StreamingQuery;
import org.apache.spark.streaming.Durations;
import org.apache.spark.streaming.api.java.JavaInputDStream;
import org.apache.spark.streaming.api.java.JavaStreamingContext;
import org.apache.spark.streaming.kafka010.CanCommitOffsets;
import org.apache.spark.streaming.kafka010.ConsumerStrategies;
import org.apache.spark.streaming.kafka010.HasOffsetRanges;
import org.apache.spark.streaming.kafka010.KafkaUtils;
import org.apache.spark.streaming.kafka010.LocationStrategies;

/** Counts words with Structured Streaming, in a local Spark. The arguments can add a second job: `batch TIMESTAMP` or `dstream`. */
public final class SparkJobs {
    private SparkJobs() {
    }

    public static void main(String[] arguments) throws Exception {
        String brokers = System.getenv("BROKERS");
        SparkSession spark = SparkSession.builder()
            // Two threads, and up to four attempts for each task as in a cluster.
            .master("local[2,4]")
            .config("spark.ui.enabled", "false")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.driver.bindAddress", "127.0.0.1")
            .config("spark.local.dir", "spark-scratch")
            .config("spark.sql.shuffle.partitions", "2")
            .getOrCreate();
        if (arguments[0].equals("batch")) {
            copySince(spark, brokers, arguments[1]);
        } else if (arguments[0].equals("dstream")) {
            startDStream(spark, brokers);
        }
        countWords(spark, brokers).awaitTermination();
    }

    private static StreamingQuery countWords(SparkSession spark, String brokers) throws Exception {
        // docs: begin
        StreamingQuery query = spark.readStream().format("kafka")
            .option("kafka.bootstrap.servers", brokers)
            .option("subscribe", "words")
            .option("startingOffsets", "earliest")
            .load()
            .groupBy("value").count()
            .selectExpr("value AS key", "CAST(count AS STRING) AS value")
            .writeStream().format("kafka")
            .option("kafka.bootstrap.servers", brokers)
            .option("topic", "word-counts")
            .option("checkpointLocation", "checkpoints/word-counts")
            .outputMode("update")
            .start();
        // docs: end
        return query;
    }

    private static void copySince(SparkSession spark, String brokers, String timestamp) {
        spark.read().format("kafka")
            .option("kafka.bootstrap.servers", brokers)
            .option("subscribe", "events")
            .option("startingTimestamp", timestamp)
            .option("includeHeaders", "true")
            .load()
            .select("key", "value", "headers", "partition")
            .write().format("kafka")
            .option("kafka.bootstrap.servers", brokers)
            .option("topic", "recent-events")
            .save();
    }

    /** Appends the values of `events` to a file, and commits their offsets. */
    private static void startDStream(SparkSession spark, String brokers) {
        JavaStreamingContext context = new JavaStreamingContext(new JavaSparkContext(spark.sparkContext()), Durations.seconds(2));
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", "dstream", "auto.offset.reset", "earliest",
            "enable.auto.commit", false, "key.deserializer", StringDeserializer.class, "value.deserializer", StringDeserializer.class);
        JavaInputDStream<ConsumerRecord<String, String>> events = KafkaUtils.createDirectStream(
            context, LocationStrategies.PreferConsistent(), ConsumerStrategies.<String, String>Subscribe(List.of("events"), settings));
        events.foreachRDD(batch -> {
            if (!batch.isEmpty()) {
                Files.write(Path.of("dstream.txt"), batch.map(ConsumerRecord::value).collect(), StandardOpenOption.CREATE,
                    StandardOpenOption.APPEND);
                ((CanCommitOffsets) events.inputDStream()).commitAsync(((HasOffsetRanges) batch.rdd()).offsetRanges());
            }
        });
        context.start();
    }
}
