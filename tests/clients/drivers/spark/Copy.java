import static org.apache.spark.sql.functions.col;

import org.apache.spark.api.java.function.FilterFunction;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

/**
 * A Structured Streaming query, in local mode, that copies committed records to the same partition of another topic.
 *
 * <p>Arguments: bootstrap servers, topic prefix, checkpoint directory, and optionally a value at which the query blocks
 * forever, so that it can be killed in the middle of a batch.
 */
public class Copy {
    public static void main(String[] arguments) throws Exception {
        String blockAt = arguments.length > 3 ? arguments[3] : null;
        SparkSession spark = SparkSession.builder()
            .master("local[2]")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.local.dir", arguments[2] + "-scratch")
            .config("spark.log.level", "WARN")
            .config("spark.ui.enabled", false)
            // The default of 10 ms keeps a CPU busy while there is no input.
            .config("spark.sql.streaming.pollingDelay", "200ms")
            .getOrCreate();
        spark.readStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", arguments[0])
            .option("kafka.isolation.level", "read_committed")
            .option("subscribe", arguments[1] + "-in")
            .option("startingOffsets", "earliest")
            .option("includeHeaders", true)
            .load()
            .select(col("partition"), col("key"), col("value").cast("string"), col("headers"))
            .filter((FilterFunction<Row>) row -> {
                if (row.<String>getAs("value").equals(blockAt)) {
                    System.out.println("blocked in a batch");
                    Thread.sleep(Long.MAX_VALUE);
                }
                return true;
            })
            .writeStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", arguments[0])
            .option("topic", arguments[1] + "-out")
            .option("checkpointLocation", arguments[2])
            .start()
            .awaitTermination();
    }
}
