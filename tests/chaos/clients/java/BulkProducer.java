import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import java.util.zip.CRC32;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Writes bursts (see bursts.py) to the topic with the client's name. Each session lasts a minute and picks a codec. */
class BulkProducer {
    static final String TOPIC = "orders";
    static final int BURST_RECORDS = 1000, SESSION_SECONDS = 60;
    static final int SMALL_BYTES = 50, LARGE_BYTES = 900_000, BURSTS_PER_LARGE_RECORD = 41;
    static final List<String> CODECS = List.of("gzip", "snappy", "lz4", "zstd");
    static final Random RANDOM = new Random();
    /** The source of the payloads, which compress to about half. */
    static final byte[] TEXT = new byte[2 * LARGE_BYTES];

    static {
        for (int at = 0; at < TEXT.length; at++) {
            TEXT[at] = (byte) ('a' + RANDOM.nextInt(4));
        }
    }

    static void run(Session session, int recordsPerSecond) throws Exception {
        var config = session.config(Map.of("compression.type", CODECS.get(RANDOM.nextInt(CODECS.size())),
            "compression.gzip.level", 1, "linger.ms", 20, "batch.size", 32_768,
            "delivery.timeout.ms", Session.TIMEOUT_MS, "max.block.ms", Session.TIMEOUT_MS));
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        var failure = new AtomicReference<Exception>();
        try {
            int partitions = producer.partitionsFor(session.client).size();
            long start = System.currentTimeMillis(), interval = 1000 * BURST_RECORDS / recordsPerSecond;
            for (int number = 0; number < SESSION_SECONDS * recordsPerSecond / BURST_RECORDS; number++) {
                Session.sleep(start + number * interval - System.currentTimeMillis());
                String id = session.name + "." + number;
                List<byte[]> values = values(id, number % BURSTS_PER_LARGE_RECORD == 0);
                CRC32 checksum = new CRC32();
                values.forEach(checksum::update);
                session.record("send", Map.of("id", id, "session", session.name, "topic", session.client,
                    "partition", number % partitions, "checksum", checksum.getValue()));
                Callback callback = acknowledgment(session, id, failure);
                for (byte[] value : values) {
                    if (failure.get() != null) {
                        throw failure.get();
                    }
                    producer.send(new ProducerRecord<>(session.client, number % partitions, null, value), callback);
                }
            }
            producer.close(Duration.ofMillis(Session.TIMEOUT_MS));
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    static List<byte[]> values(String id, boolean hasLargeRecord) {
        List<byte[]> values = new ArrayList<>();
        for (int index = 0; index < BURST_RECORDS; index++) {
            byte[] prefix = (id + " " + index + " " + BURST_RECORDS + " ").getBytes();
            int size = hasLargeRecord && index == 0 ? LARGE_BYTES : SMALL_BYTES;
            byte[] value = Arrays.copyOf(prefix, prefix.length + size);
            System.arraycopy(TEXT, RANDOM.nextInt(LARGE_BYTES), value, prefix.length, size);
            values.add(value);
        }
        return values;
    }

    /** Returns a callback that records a burst once all of its records are acknowledged. */
    static Callback acknowledgment(Session session, String id, AtomicReference<Exception> failure) {
        return new Callback() {
            int count;
            long first = Long.MAX_VALUE;

            @Override
            public void onCompletion(RecordMetadata metadata, Exception error) {
                if (error != null) {
                    failure.compareAndSet(null, error);
                    return;
                }
                first = Math.min(first, metadata.offset());
                if (++count == BURST_RECORDS) {
                    Map<String, Object> fields = new HashMap<>(Map.of("id", id, "count", count));
                    fields.put("offset", first < 0 ? null : first);
                    session.record("ack", fields);
                }
            }
        };
    }
}
