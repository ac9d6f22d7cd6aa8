import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A Java share consumer that behaves as described for `Worker` in harness/shares.py. */
public class Worker {
    public static void main(String[] arguments) {
        var ends = new AtomicBoolean();
        new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (java.io.IOException error) {
                error.printStackTrace();
            }
            ends.set(true);
        }).start();
        Map<String, Object> config = Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            while (!ends.get()) {
                var records = consumer.poll(Duration.ofMillis(200));
                for (var record : records) {
                    short deliveries = record.deliveryCount().orElseThrow();
                    System.out.println(record.value() + " " + deliveries);
                    var type = record.value().startsWith("reject") ? AcknowledgeType.REJECT
                        : record.value().startsWith("release") && deliveries == 1 ? AcknowledgeType.RELEASE
                        : AcknowledgeType.ACCEPT;
                    consumer.acknowledge(record, type);
                }
                consumer.commitSync();
            }
        }
    }
}
