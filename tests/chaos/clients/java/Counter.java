import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.processor.StreamPartitioner;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * An exactly-once Streams application that numbers the records of each partition of `events`, and writes the numbers to
 * `counted`. Each session restores the counts from their changelog.
 */
class Counter extends ContextualProcessor<String, String, String, String> {
    static final int SESSION_MINUTES = 4;

    static void run(Session session, boolean newProtocol) throws Exception {
        var config = session.config(Map.of("application.id", session.client, "processing.guarantee", "exactly_once_v2",
            "state.dir", session.history.resolveSibling("streams/" + session.name).toString(),
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
            "commit.interval.ms", Session.PAUSE_MS, "poll.ms", 500, "producer.max.block.ms", Session.TIMEOUT_MS,
            "consumer.max.poll.interval.ms", 3 * Session.TIMEOUT_MS));
        config.putAll(newProtocol ? Map.of("group.protocol", "streams") : Map.of("session.timeout.ms", 10_000));
        StreamPartitioner<String, String> byKey = (topic, key, value, count) -> Optional.of(Set.of(Integer.valueOf(key)));
        var store = Stores.keyValueStoreBuilder(Stores.inMemoryKeyValueStore("counts"), Serdes.String(), Serdes.Long());
        var streams = new KafkaStreams(new Topology()
            .addSource("input", "events")
            .addProcessor("counter", Counter::new, "input")
            .addStateStore(store, "counter")
            .addSink("output", "counted", byKey, "counter"), config);
        var ended = new CompletableFuture<Void>().completeOnTimeout(null, SESSION_MINUTES, TimeUnit.MINUTES);
        streams.setUncaughtExceptionHandler(error -> {
            ended.completeExceptionally(error);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        try {
            streams.start();
            ended.get();
        } finally {
            streams.close(Duration.ofMillis(Session.TIMEOUT_MS));
        }
    }

    @Override
    public void process(Record<String, String> record) {
        KeyValueStore<String, Long> counts = context().getStateStore("counts");
        String partition = String.valueOf(context().taskId().partition());
        long count = Objects.requireNonNullElse(counts.get(partition), 0L) + 1;
        counts.put(partition, count);
        context().forward(record.withKey(partition).withValue(String.valueOf(count)));
    }
}
