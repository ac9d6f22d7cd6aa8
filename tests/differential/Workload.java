import java.time.Duration;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * The workload of librdkafka_workload.py. For each line of the form PHASE TOPIC PARTITIONS PRODUCER CONSUMER, it prints the outcome
 * and the milliseconds to exclude from the phase's duration.
 */
public class Workload {
    static final int RECORDS_PER_ROUND = 1500, RECORD_BYTES = 4000, TIMEOUT_SECONDS = 60;
    static final String END = "end";

    final String topic;
    final int partitions;
    final Map<String, Object> producerConfig, consumerConfig;
    final boolean transactional;
    final Instant deadline = Instant.now().plusSeconds(TIMEOUT_SECONDS);
    /** Time that closing consumers may have waited for their last fetch. A race decides whether one is pending. */
    long excludedMs;

    public static void main(String[] unused) {
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            var phase = input.next();
            var workload = new Workload(input);
            try {
                System.out.println("ok " + Workload.class.getDeclaredMethod(phase).invoke(workload));
            } catch (Throwable error) {
                while (error.getCause() != null) error = error.getCause();
                System.out.println(error.getClass().getSimpleName());
            }
            System.out.println(workload.excludedMs);
        }
    }

    Workload(Scanner input) {
        topic = input.next();
        partitions = input.nextInt();
        producerConfig = parse(input.next());
        consumerConfig = parse(input.next());
        transactional = producerConfig.containsKey("transactional.id");
    }

    static Map<String, Object> parse(String pairs) {
        var config = new HashMap<String, Object>(Map.of("metric.reporters", ""));
        for (var pair : pairs.split(",")) config.put(pair.split("=")[0], pair.split("=")[1]);
        return config;
    }

    void produce() throws Exception {
        try (var producer = producer()) {
            if (transactional) producer.initTransactions();
            for (int round = 0; round < 3; round++) {
                var values = new ArrayList<String>();
                for (int index = 0; index < RECORDS_PER_ROUND; index++) values.add(round + "-" + index + " ".repeat(RECORD_BYTES));
                if (round == 2) values.addAll(Collections.nCopies(partitions, END));
                send(producer, values);
                if (transactional && round == 1) producer.abortTransaction();
                else if (transactional) producer.commitTransaction();
            }
        }
    }

    String consume() throws Exception {
        try (var consumer = consumer("")) {
            var checksums = read(consumer);
            if (consumerConfig.get("enable.auto.commit").equals("false")) consumer.commitSync();
            return checksums;
        }
    }

    String tail() throws Exception {
        var checksums = "";
        try (var producer = producer(); var consumer = consumer("")) {
            if (transactional) producer.initTransactions();
            for (int round = 0; round < 3; round++) {
                send(producer, Collections.nCopies(partitions, END));
                if (transactional) {
                    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                    for (var partition : consumer.assignment()) offsets.put(partition, new OffsetAndMetadata(consumer.position(partition)));
                    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    producer.commitTransaction();
                }
                checksums += read(consumer);
            }
        }
        return checksums;
    }

    void rebalance() throws Exception {
        try (var first = consumer("")) {
            awaitEvenAssignment(List.of(first));
            if (partitions == 1) return;
            try (var second = consumer("-second")) {
                awaitEvenAssignment(List.of(first, second));
            }
        }
    }

    void awaitEvenAssignment(List<Consumer<String, String>> members) throws Exception {
        while (members.stream().anyMatch(member -> member.assignment().size() != partitions / members.size())) {
            for (var member : members) poll(member);
        }
    }

    Producer<String, String> producer() {
        return new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer());
    }

    Consumer<String, String> consumer(String instanceSuffix) {
        var config = new HashMap<>(consumerConfig);
        config.computeIfPresent("group.instance.id", (key, id) -> id + instanceSuffix);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer()) {
            @Override
            public void close() {
                var started = Instant.now();
                super.close();
                long fetchWaitMs = Long.parseLong((String) config.getOrDefault("fetch.max.wait.ms", "500"));
                excludedMs += Math.min(fetchWaitMs, Duration.between(started, Instant.now()).toMillis());
            }
        };
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    void send(Producer<String, String> producer, List<String> values) throws Exception {
        if (transactional) producer.beginTransaction();
        var results = new ArrayList<Future<RecordMetadata>>();
        for (var value : values) results.add(producer.send(new ProducerRecord<>(topic, results.size() % partitions, null, value)));
        for (var result : results) result.get();
    }

    ConsumerRecords<String, String> poll(Consumer<String, String> consumer) throws TimeoutException {
        if (Instant.now().isAfter(deadline)) throw new TimeoutException();
        return consumer.poll(Duration.ofMillis(50));
    }

    String read(Consumer<String, String> consumer) throws Exception {
        var checksums = new int[partitions];
        for (int ended = 0; ended < partitions; ) {
            for (var record : poll(consumer)) {
                int partition = record.partition();
                checksums[partition] = Objects.hash(checksums[partition], record.offset(), record.timestampType().id, record.value());
                if (record.value().equals(END)) ended++;
            }
        }
        return Arrays.toString(checksums);
    }
}
