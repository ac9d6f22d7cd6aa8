import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.FlatMapFunction;
import org.apache.flink.api.common.functions.MapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.ExternalizedCheckpointRetention;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/**
 * A Flink job, on an in-process cluster, that copies records between topics exactly once. It fails once, at a value that
 * starts with "fail". After a value "pause PATH", it blocks for as long as that file exists.
 *
 * <p>Arguments: bootstrap servers, topic prefix, transaction naming strategy, checkpoint directory, and optionally the
 * checkpoint to resume from.
 */
public class Copy {
    static final AtomicBoolean HAS_FAILED = new AtomicBoolean();

    public static void main(String[] arguments) throws Exception {
        String prefix = arguments[1];
        Configuration configuration = new Configuration();
        configuration.set(RestartStrategyOptions.RESTART_STRATEGY, "fixed-delay");
        configuration.set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, "file://" + arguments[3]);
        configuration.set(CheckpointingOptions.EXTERNALIZED_CHECKPOINT_RETENTION,
            ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION);
        for (String checkpoint : List.of(arguments).subList(4, arguments.length)) {
            configuration.set(StateRecoveryOptions.SAVEPOINT_PATH, checkpoint);
        }
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(2, configuration);
        job.enableCheckpointing(500);
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics(prefix + "-in")
            .setGroupId(prefix)
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic(prefix + "-out")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(prefix)
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[2]))
            .setProperty("transaction.timeout.ms", "600000")
            .build();
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "in")
            .map(new FailsOnce())
            .flatMap(new Pauses())
            .sinkTo(sink);
        job.execute();
    }

    static class FailsOnce implements MapFunction<String, String> {
        @Override
        public String map(String value) {
            if (value.startsWith("fail") && !HAS_FAILED.getAndSet(true)) {
                System.out.println("fails");
                throw new IllegalStateException("on purpose");
            }
            return value;
        }
    }

    /** Passes the value to the sink before it blocks. No checkpoint can complete, so the transaction stays open. */
    static class Pauses implements FlatMapFunction<String, String> {
        @Override
        public void flatMap(String value, Collector<String> sink) throws InterruptedException {
            sink.collect(value);
            while (value.startsWith("pause ") && Files.exists(Path.of(value.substring("pause ".length())))) {
                Thread.sleep(50);
            }
        }
    }
}
