import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The Java client driver. Reads one JSON request and writes one JSON response per line (see ../lines.py). */
public class Driver {
    static final ObjectMapper JSON = new ObjectMapper();
    static final Map<String, KafkaProducer<byte[], byte[]>> PRODUCERS = new HashMap<>();
    static final Map<String, KafkaProducer<byte[], byte[]>> TRANSACTIONAL = new HashMap<>();
    static final Map<String, Member> MEMBERS = new HashMap<>();
    /** Timeout in seconds for every wait (harness/wait.py). */
    static final int PATIENCE = Integer.parseInt(System.getenv("MILENA_TEST_PATIENCE"));
    /** Configs for the server address and authentication. */
    static final Properties SERVER = new Properties();

    interface Operation {
        Object run(JsonNode request) throws Exception;
    }

    static final Map<String, Operation> OPERATIONS = Map.ofEntries(
        Map.entry("hello", Driver::hello),
        Map.entry("produce", Driver::produce),
        Map.entry("transaction", Driver::transaction),
        Map.entry("consume", Driver::consume),
        Map.entry("offsets", Driver::offsets),
        Map.entry("join", Driver::join),
        Map.entry("join_stuck", Driver::joinStuck),
        Map.entry("drain", request -> member(request).drain()),
        Map.entry("flood", Flood::start),
        Map.entry("flood_stop", Flood::stop),
        Map.entry("commit", Driver::commit),
        Map.entry("committed", Driver::committed),
        Map.entry("leave", request -> MEMBERS.remove(request.get("name").asText()).leave()));

    static Operation operation(String name) {
        Operation found = OPERATIONS.get(name);
        return found != null ? found : Administration.operations().get(name);
    }

    public static void main(String[] arguments) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
        for (String line = requests.readLine(); line != null; line = requests.readLine()) {
            Map<String, Object> answer = new LinkedHashMap<>();
            try {
                JsonNode request = JSON.readTree(line);
                answer.put("ok", operation(request.get("op").asText()).run(request));
            } catch (Exception error) {
                Throwable cause = error instanceof ExecutionException ? error.getCause() : error;
                cause.printStackTrace();
                answer.put("error", cause.getClass().getSimpleName());
                answer.put("code", cause instanceof ApiException ? Errors.forException(cause).code() : null);
                answer.put("message", String.valueOf(cause.getMessage()));
            }
            answers.println(JSON.writeValueAsString(answer));
            answers.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    static Object hello(JsonNode request) {
        SERVER.put("bootstrap.servers", request.get("bootstrap").asText());
        request.path("settings").properties().forEach(one -> SERVER.put(one.getKey(), one.getValue().asText()));
        // The client only reads tokens from URLs that this system property allows.
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls",
            SERVER.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
        // Read the version from this file, because the class that reports it has moved between releases.
        Properties client = new Properties();
        try (var file = Driver.class.getResourceAsStream("/kafka/kafka-version.properties")) {
            client.load(file);
        } catch (java.io.IOException error) {
            throw new java.io.UncheckedIOException(error);
        }
        return client.getProperty("version");
    }

    static Properties properties(Object... pairs) {
        Properties properties = new Properties();
        properties.putAll(SERVER);
        for (int i = 0; i < pairs.length; i += 2) {
            properties.put(pairs[i], pairs[i + 1].toString());
        }
        return properties;
    }

    static byte[] bytes(JsonNode field) {
        return field == null || field.isNull() ? null : Base64.getDecoder().decode(field.asText());
    }

    static String text(byte[] bytes) {
        return bytes == null ? null : Base64.getEncoder().encodeToString(bytes);
    }

    static boolean given(JsonNode request, String name) {
        return request.hasNonNull(name);
    }

    static KafkaProducer<byte[], byte[]> producer(JsonNode request) {
        Properties config = properties("delivery.timeout.ms", PATIENCE * 1000, "max.block.ms", PATIENCE * 1000,
            "linger.ms", 5);
        Map<String, String> settings =
            Map.of("acks", "acks", "codec", "compression.type", "idempotent", "enable.idempotence");
        settings.forEach((name, setting) -> {
            if (given(request, name)) {
                config.put(setting, request.get(name).asText());
            }
        });
        return PRODUCERS.computeIfAbsent(config.toString(),
            key -> new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()));
    }

    /** Runs a transaction. Each offset is [group, topic, partition, offset]. It stays open without `commit`. */
    static Object transaction(JsonNode request) throws Exception {
        String id = request.get("id").asText();
        KafkaProducer<byte[], byte[]> producer = TRANSACTIONAL.get(id);
        if (producer == null) {
            Properties config = properties("transactional.id", id, "max.block.ms", PATIENCE * 1000,
                "transaction.timeout.ms", request.path("timeout_ms").asInt(60_000));
            producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
            producer.initTransactions();
            TRANSACTIONAL.put(id, producer);
        }
        producer.beginTransaction();
        for (JsonNode one : request.get("records")) {
            producer.send(new ProducerRecord<>(request.get("topic").asText(),
                given(one, "partition") ? one.get("partition").asInt() : null,
                bytes(one.get("key")), bytes(one.get("value"))));
        }
        for (JsonNode one : request.get("offsets")) {
            TopicPartition place = new TopicPartition(one.get(1).asText(), one.get(2).asInt());
            producer.sendOffsetsToTransaction(Map.of(place, new OffsetAndMetadata(one.get(3).asLong())),
                new ConsumerGroupMetadata(one.get(0).asText()));
        }
        producer.flush();
        if (!given(request, "commit")) {
            return null;
        }
        if (request.get("commit").asBoolean()) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
        return null;
    }

    static Object produce(JsonNode request) throws Exception {
        KafkaProducer<byte[], byte[]> producer = producer(request);
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (JsonNode one : request.get("records")) {
            ProducerRecord<byte[], byte[]> record = new ProducerRecord<>(request.get("topic").asText(),
                given(one, "partition") ? one.get("partition").asInt() : null,
                given(one, "timestamp") ? one.get("timestamp").asLong() : null,
                bytes(one.get("key")), bytes(one.get("value")));
            if (given(one, "headers")) {
                for (JsonNode header : one.get("headers")) {
                    record.headers().add(header.get(0).asText(), bytes(header.get(1)));
                }
            }
            sent.add(producer.send(record));
        }
        producer.flush();
        List<Object> done = new ArrayList<>();
        for (Future<RecordMetadata> one : sent) {
            RecordMetadata metadata = one.get(PATIENCE, TimeUnit.SECONDS);
            List<Object> place = new ArrayList<>();
            place.add(metadata.partition());
            place.add(metadata.hasOffset() ? metadata.offset() : null);
            done.add(place);
        }
        return done;
    }

    static Map<String, Object> shown(ConsumerRecord<byte[], byte[]> record) {
        List<Object> headers = new ArrayList<>();
        record.headers().forEach(header -> {
            List<String> pair = new ArrayList<>();
            pair.add(header.key());
            pair.add(text(header.value()));
            headers.add(pair);
        });
        Map<String, Object> shown = new LinkedHashMap<>();
        shown.put("topic", record.topic());
        shown.put("partition", record.partition());
        shown.put("offset", record.offset());
        shown.put("key", text(record.key()));
        shown.put("value", text(record.value()));
        shown.put("headers", headers);
        shown.put("timestamp", record.timestamp());
        shown.put("timestamp_type", record.timestampType().id);
        return shown;
    }

    static List<Object> poll(Consumer<byte[], byte[]> consumer) {
        List<Object> records = new ArrayList<>();
        consumer.poll(Duration.ofMillis(100)).forEach(record -> records.add(shown(record)));
        return records;
    }

    static KafkaConsumer<byte[], byte[]> open(Object... pairs) {
        return new KafkaConsumer<>(properties(pairs), new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    static Object consume(JsonNode request) {
        Object isolation = request.has("isolation")
            ? request.get("isolation").asText()
            : properties().getOrDefault("isolation.level", "read_uncommitted");
        // A short fetch wait, because closing waits for the last fetch.
        try (var consumer = open("enable.auto.commit", false, "fetch.max.wait.ms", 10, "isolation.level", isolation)) {
            List<TopicPartition> wanted = new ArrayList<>();
            request.get("partitions").forEach(
                partition -> wanted.add(new TopicPartition(request.get("topic").asText(), partition.asInt())));
            consumer.assign(wanted);
            JsonNode start = request.get("start");
            switch (start.asText()) {
                case "earliest" -> consumer.seekToBeginning(wanted);
                case "latest" -> consumer.seekToEnd(wanted);
                default -> wanted.forEach(partition -> consumer.seek(partition, start.asLong()));
            }
            List<Object> seen = new ArrayList<>();
            long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE);
            while (seen.size() < request.get("count").asInt() && System.nanoTime() < deadline) {
                seen.addAll(poll(consumer));
            }
            return seen;
        }
    }

    static Object offsets(JsonNode request) {
        try (KafkaConsumer<byte[], byte[]> consumer = open()) {
            TopicPartition place = new TopicPartition(request.get("topic").asText(), request.get("partition").asInt());
            JsonNode at = request.get("at");
            return switch (at.asText()) {
                case "earliest" -> consumer.beginningOffsets(List.of(place)).get(place);
                case "latest" -> consumer.endOffsets(List.of(place)).get(place);
                default -> {
                    var found = consumer.offsetsForTimes(Map.of(place, at.asLong())).get(place);
                    yield found == null ? null : found.offset();
                }
            };
        }
    }

    static Object join(JsonNode request) {
        String name = request.get("name").asText();
        List<String> topics = new ArrayList<>();
        request.get("topics").forEach(topic -> topics.add(topic.asText()));
        int interval = request.path("interval_ms").asInt(500);
        Properties config = properties("group.id", request.get("group").asText(), "client.id", name,
            "auto.offset.reset", "earliest", "auto.commit.interval.ms", interval,
            "metadata.max.age.ms", 5000,
            "enable.auto.commit", !given(request, "auto_commit") || request.get("auto_commit").asBoolean());
        if (given(request, "protocol")) {
            // The broker sets the session timeout and the heartbeat interval.
            config.put("group.protocol", request.get("protocol").asText());
        } else {
            config.put("heartbeat.interval.ms", interval);
            config.put("session.timeout.ms", given(request, "session_ms") ? request.get("session_ms").asInt() : 10000);
        }
        MEMBERS.put(name, new Member(config, topics, Driver::poll));
        return null;
    }

    /** Joins with default timeouts, and retries a record with the value `bad` forever. */
    static Object joinStuck(JsonNode request) {
        String name = request.get("name").asText();
        String style = request.get("style").asText();
        Properties config = properties("group.id", request.get("group").asText(), "auto.offset.reset", "earliest");
        if (style.contains("cooperative")) {
            config.put("partition.assignment.strategy", "org.apache.kafka.clients.consumer.CooperativeStickyAssignor");
        }
        if (style.contains("static")) {
            config.put("group.instance.id", name);
        }
        if (style.contains("consumer")) {
            config.put("group.protocol", "consumer");
        }
        MEMBERS.put(name, new Member(config, List.of(request.get("topics").get(0).asText()), Driver::pollUntilBad));
        return null;
    }

    static List<Object> pollUntilBad(Consumer<byte[], byte[]> consumer) {
        List<Object> records = new ArrayList<>();
        var polled = consumer.poll(Duration.ofMillis(100));
        for (TopicPartition partition : polled.partitions()) {
            for (ConsumerRecord<byte[], byte[]> record : polled.records(partition)) {
                if (new String(record.value()).equals("bad")) {
                    try {
                        consumer.seek(partition, record.offset());
                    } catch (IllegalStateException lost) {
                        // With the consumer protocol, a fenced member loses its partitions in the background.
                    }
                    break;
                }
                records.add(shown(record));
            }
        }
        return records;
    }

    static Member member(JsonNode request) {
        return MEMBERS.get(request.get("name").asText());
    }

    static Object commit(JsonNode request) throws Exception {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        String metadata = given(request, "metadata") ? request.get("metadata").asText() : "";
        request.get("offsets").forEach(one -> offsets.put(
            new TopicPartition(one.get(0).asText(), one.get(1).asInt()),
            new OffsetAndMetadata(one.get(2).asLong(), metadata)));
        return member(request).run(consumer -> {
            consumer.commitSync(offsets);
            return null;
        });
    }

    static Object committed(JsonNode request) {
        TopicPartition place = new TopicPartition(request.get("topic").asText(), request.get("partition").asInt());
        try (KafkaConsumer<byte[], byte[]> consumer = open("group.id", request.get("group").asText())) {
            OffsetAndMetadata found = consumer.committed(java.util.Set.of(place)).get(place);
            List<Object> answer = new ArrayList<>();
            answer.add(found == null ? null : found.offset());
            answer.add(found == null ? null : found.metadata());
            return answer;
        }
    }

    /** A group member that polls on its own thread. All access to its consumer runs on that thread. */
    static class Member {
        private final ConcurrentLinkedQueue<Runnable> tasks = new ConcurrentLinkedQueue<>();
        private final List<Object> records = new ArrayList<>();
        private final Properties config;
        private volatile boolean going = true;
        private volatile String error;
        private final Thread thread;

        Member(Properties config, List<String> topics, Function<Consumer<byte[], byte[]>, List<Object>> poll) {
            this.config = config;
            thread = new Thread(() -> work(topics, poll));
            thread.setDaemon(true);
            thread.start();
        }

        private KafkaConsumer<byte[], byte[]> consumer;

        private void work(List<String> topics, Function<Consumer<byte[], byte[]>, List<Object>> poll) {
            try (KafkaConsumer<byte[], byte[]> opened =
                     new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer = opened;
                consumer.subscribe(topics);
                while (going) {
                    List<Object> polled = poll.apply(consumer);
                    synchronized (records) {
                        records.addAll(polled);
                    }
                    for (Runnable task = tasks.poll(); task != null; task = tasks.poll()) {
                        task.run();
                    }
                }
            } catch (Exception failure) {
                failure.printStackTrace();
                error = failure.toString();
            }
        }

        Object run(Function<Consumer<byte[], byte[]>, Object> task) throws Exception {
            CompletableFuture<Object> done = new CompletableFuture<>();
            tasks.add(() -> {
                try {
                    done.complete(task.apply(consumer));
                } catch (Exception failure) {
                    done.completeExceptionally(failure);
                }
            });
            return done.get(PATIENCE, TimeUnit.SECONDS);
        }

        Object drain() {
            Map<String, Object> answer = new LinkedHashMap<>();
            synchronized (records) {
                answer.put("records", new ArrayList<>(records));
                records.clear();
            }
            answer.put("error", error);
            return answer;
        }

        Object leave() throws Exception {
            going = false;
            thread.join(PATIENCE * 1000);
            return drain();
        }
    }
}
