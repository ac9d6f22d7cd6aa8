import java.time.Duration;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/** The workload of librdkafka_workload.py. Reads lines of the form ROLE TOPIC PARTITIONS KEY=VALUE..., and prints outcomes. */
public class Workload {
    static final int RECORDS_PER_ROUND = 3000, TIMEOUT_SECONDS = 90;
    static final String END = "end";

    public static void main(String[] unused) {
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var words = input.nextLine().split(" ");
            var config = new Properties();
            Arrays.stream(words).skip(3).map(word -> word.split("=", 2)).forEach(pair -> config.put(pair[0], pair[1]));
            int partitions = Integer.parseInt(words[2]);
            try {
                boolean produces = words[0].equals("producer");
                System.out.println(produces ? produce(words[1], partitions, config) : consume(words[1], partitions, config));
            } catch (Exception error) {
                System.out.println(Objects.requireNonNullElse(error.getCause(), error).getClass().getSimpleName());
            }
        }
    }

    static String produce(String topic, int partitions, Properties config) throws Exception {
        boolean transactional = config.containsKey("transactional.id");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            if (transactional) producer.initTransactions();
            for (int round = 0; round < 3; round++) {
                if (transactional) producer.beginTransaction();
                var results = new ArrayList<Future<RecordMetadata>>();
                for (int index = 0; index < RECORDS_PER_ROUND + (round == 2 ? partitions : 0); index++) {
                    var value = index < RECORDS_PER_ROUND ? round + "-" + index + " ".repeat(1000) : END;
                    results.add(producer.send(new ProducerRecord<>(topic, index % partitions, null, value)));
                }
                for (var result : results) result.get();
                if (transactional && round == 1) producer.abortTransaction();
                else if (transactional) producer.commitTransaction();
            }
        }
        return "ok";
    }

    static String consume(String topic, int partitions, Properties config) {
        var checksums = new int[partitions];
        var deadline = Instant.now().plusSeconds(TIMEOUT_SECONDS);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            for (int ended = 0; ended < partitions; ) {
                if (Instant.now().isAfter(deadline)) return "timed out";
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    checksums[record.partition()] = Objects.hash(checksums[record.partition()], record.offset(), record.value());
                    if (record.value().equals(END)) ended++;
                }
            }
            if (config.get("enable.auto.commit").equals("false")) consumer.commitSync();
        }
        return "ok " + Arrays.toString(checksums);
    }
}
