import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The equivalent of load.py for Kafka's Java client:
 * {@code Load producer|transactions BOOTSTRAP TOPIC PARTITIONS NAME PAUSE}, {@code Load consumer BOOTSTRAP TOPIC GROUP}.
 */
public final class Load {
    private Load() {}

    private static final int PATIENCE_MS = 1000 * Integer.parseInt(System.getenv("MILENA_TEST_PATIENCE"));
    private static volatile boolean stopped;

    /** On Linux nanoTime is the monotonic clock, the same for all processes. */
    private static void tell(int partition, long offset, String what) {
        String line = String.format(java.util.Locale.ROOT, "%.3f %d %d %s%n", System.nanoTime() / 1e9, partition, offset, what);
        synchronized (System.out) {
            System.out.print(line);
            System.out.flush();
        }
    }

    private static KafkaProducer<String, String> producer(String bootstrap, Map<String, Object> extra) {
        var config = new HashMap<>(extra);
        config.putAll(Map.of("bootstrap.servers", bootstrap, "delivery.timeout.ms", PATIENCE_MS, "max.block.ms", (long) PATIENCE_MS,
            "metadata.max.age.ms", System.getenv().getOrDefault("MILENA_TEST_METADATA_AGE_MS", "300000")));
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static void transact(String bootstrap, String topic, int partitions, String name, double pause) throws Exception {
        try (var producer = producer(bootstrap, Map.of("transactional.id", topic + "-" + name, "transaction.timeout.ms", PATIENCE_MS))) {
            producer.initTransactions();
            for (int count = 1, number = 0; !stopped; count++) {
                var sent = new HashMap<Integer, Future<RecordMetadata>>();
                producer.beginTransaction();
                for (; sent.size() < 24; number++) {
                    sent.put(number, producer.send(new ProducerRecord<>(topic, number % partitions, null, name + "-" + number)));
                    Thread.sleep((long) (pause * 1000));
                }
                producer.flush();
                if (count % 4 == 0) {
                    producer.abortTransaction();
                    continue;
                }
                producer.commitTransaction();
                for (var record : sent.entrySet()) {
                    tell(record.getValue().get().partition(), record.getValue().get().offset(), record.getKey().toString());
                }
            }
        }
    }

    private static void produce(String bootstrap, String topic, int partitions, String name, double pause)
            throws InterruptedException {
        try (var producer = producer(bootstrap, Map.of())) {
            for (int number = 0; !stopped; number++) {
                String what = Integer.toString(number);
                var record = new ProducerRecord<String, String>(topic, number % partitions, null, name + "-" + what);
                producer.send(record, (found, error) -> {
                    if (error == null) {
                        tell(found.partition(), found.offset(), what);
                    } else {
                        System.err.println(what + ": " + error);
                    }
                });
                Thread.sleep((long) (pause * 1000));
            }
        }
    }

    private static void consume(String bootstrap, String topic, String group) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", group, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!stopped) {
                consumer.poll(Duration.ofMillis(100))
                    .forEach(record -> tell(record.partition(), record.offset(), record.value()));
            }
        }
    }

    public static void main(String[] given) throws Exception {
        Thread listener = new Thread(() -> {
            try {
                System.in.transferTo(java.io.OutputStream.nullOutputStream());
            } catch (java.io.IOException error) {
                System.err.println(error);
            }
            stopped = true;
        });
        listener.setDaemon(true);
        listener.start();
        if (given[0].equals("producer")) {
            produce(given[1], given[2], Integer.parseInt(given[3]), given[4], Double.parseDouble(given[5]));
        } else if (given[0].equals("transactions")) {
            transact(given[1], given[2], Integer.parseInt(given[3]), given[4], Double.parseDouble(given[5]));
        } else {
            consume(given[1], given[2], given[3]);
        }
    }
}
