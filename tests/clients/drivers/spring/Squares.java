import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.transaction.KafkaTransactionManager;

/**
 * A Spring for Apache Kafka application that runs until it is killed. It produces numbers, consumes them, and produces
 * each square in one transaction with the consumed offset.
 *
 * <p>Arguments: bootstrap servers, topic prefix, how many numbers to produce, and the number at which to hang in the
 * middle of a transaction.
 */
public class Squares {
    static final int PARTITIONS = 2;

    public static void main(String[] arguments) {
        String prefix = arguments[1];
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        DefaultKafkaProducerFactory<String, String> producers =
            new DefaultKafkaProducerFactory<>(config, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix(prefix + "-");
        KafkaTemplate<String, String> template = new KafkaTemplate<>(producers);
        write(template, prefix + "-numbers", Integer.parseInt(arguments[2]));

        config.putAll(Map.of("group.id", prefix, "auto.offset.reset", "earliest", "isolation.level", "read_committed",
            "session.timeout.ms", 6000, "heartbeat.interval.ms", 500));
        ContainerProperties container = new ContainerProperties(prefix + "-numbers");
        container.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        container.setMessageListener(new Squaring(template, prefix + "-squares", arguments[3]));
        ConcurrentMessageListenerContainer<String, String> listeners = new ConcurrentMessageListenerContainer<>(
            new DefaultKafkaConsumerFactory<>(config, new StringDeserializer(), new StringDeserializer()), container);
        listeners.setConcurrency(PARTITIONS);
        listeners.setBeanName("squares");
        listeners.start();
        new CompletableFuture<>().join();
    }

    /** Writes 10 numbers per transaction, each preceded by a transaction that is rolled back. */
    static void write(KafkaTemplate<String, String> template, String topic, int count) {
        for (int first = 0; first < count; first += 10) {
            int from = first;
            try {
                template.executeInTransaction(writer -> {
                    writer.send(topic, from % PARTITIONS, null, "taken back").join();
                    throw new IllegalStateException("on purpose");
                });
            } catch (IllegalStateException expected) {
                System.out.println("taken back");
            }
            template.executeInTransaction(writer -> {
                for (int number = from; number < Math.min(from + 10, count); number++) {
                    writer.send(topic, number % PARTITIONS, null, String.valueOf(number));
                }
                return null;
            });
        }
    }

    /** Fails on the first attempt at every seventh number, after its square has reached the broker. */
    record Squaring(KafkaTemplate<String, String> template, String topic, String last, Set<String> failed)
        implements MessageListener<String, String> {

        Squaring(KafkaTemplate<String, String> template, String topic, String last) {
            this(template, topic, last, ConcurrentHashMap.newKeySet());
        }

        @Override
        public void onMessage(ConsumerRecord<String, String> record) {
            long number = Long.parseLong(record.value());
            template.send(topic, record.partition(), null, String.valueOf(number * number)).join();
            if (record.value().equals(last)) {
                System.out.println("stands still");
                new CompletableFuture<>().join();
            }
            if (number % 7 == 0 && failed.add(record.value())) {
                throw new IllegalStateException("on purpose, at " + number);
            }
        }
    }
}
