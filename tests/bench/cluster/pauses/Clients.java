import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java clients of test_vanished_node.py, which describes the arguments and the output. */
public final class Clients {
    private static final List<Integer> PARTITIONS = List.of(0, 1, 2);
    private static final Duration INTERVAL = Duration.ofMillis(500);

    private static void produce(Map<String, Object> config, String name) {
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            for (int partition : PARTITIONS) {
                String value = name + "/" + partition + "/" + number;
                producer.send(new ProducerRecord<>("pauses", partition, null, value), (result, error) -> {
                    if (error == null) {
                        System.out.println("producer " + partition + " " + value);
                    } else {
                        System.err.println(error);
                    }
                });
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    private static void transact(Map<String, Object> config, String name) {
        config.put("transactional.id", name);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        while (true) {
            producer.beginTransaction();
            PARTITIONS.forEach(partition -> producer.send(new ProducerRecord<>("transactions", partition, null, name)));
            producer.commitTransaction();
            PARTITIONS.forEach(partition -> System.out.println("transactions " + partition + " -"));
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    private static void consume(Map<String, Object> config, String name) {
        config.putAll(Map.of("group.id", name, "enable.auto.commit", false));
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("pauses"));
        while (true) {
            var records = consumer.poll(INTERVAL);
            consumer.commitSync();
            records.partitions().forEach(key -> System.out.println("consumer " + key.partition() + " -"));
        }
    }

    public static void main(String[] arguments) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", arguments[1]));
        if (!arguments[3].equals("0")) {
            config.putAll(Map.of("request.timeout.ms", arguments[3], "socket.connection.setup.timeout.ms", "2000"));
        }
        new Thread(() -> produce(new HashMap<>(config), arguments[2])).start();
        new Thread(() -> transact(new HashMap<>(config), arguments[2])).start();
        consume(new HashMap<>(config), arguments[2]);
    }
}
