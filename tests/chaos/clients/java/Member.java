import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A member that joins its group, stays for up to 90 seconds, and leaves. It records only what it reads of `events`. */
class Member implements ConsumerRebalanceListener {
    final Map<TopicPartition, Double> assignedAt = new HashMap<>();

    void run(Session session, boolean newProtocol) throws Exception {
        var config = session.config(Map.of("group.id", session.client, "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "max.poll.records", 100_000, "fetch.min.bytes", 1 << 20,
            "fetch.max.wait.ms", Session.PAUSE_MS, "default.api.timeout.ms", Session.TIMEOUT_MS,
            "max.poll.interval.ms", 2 * Session.TIMEOUT_MS));
        config.putAll(newProtocol ? Map.of("group.protocol", "consumer") : Map.of("session.timeout.ms", 10_000));
        Random random = new Random();
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of("events", BulkProducer.TOPIC), this);
            for (double end = Session.now() + random.nextInt(20, 90); Session.now() < end; ) {
                var records = consumer.poll(Duration.ofMillis(Session.PAUSE_MS));
                var recorded = records.partitions().stream().filter(one -> one.topic().equals("events")).toList();
                for (TopicPartition one : recorded) {
                    session.record("read", Map.of("topic", one.topic(), "partition", one.partition(),
                        "member", session.name, "assigned", assignedAt.get(one),
                        "records", records.records(one).stream().map(Member::identify).toList()));
                }
                consumer.commitSync(records.nextOffsets());
                for (TopicPartition one : recorded) {
                    session.record("commit", Map.of("topic", one.topic(), "partition", one.partition(),
                        "member", session.name, "offset", records.nextOffsets().get(one).offset()));
                }
            }
        }
        Thread.sleep(random.nextInt(Session.TIMEOUT_MS));
    }

    static List<Object> identify(ConsumerRecord<byte[], byte[]> record) {
        CRC32 checksum = new CRC32();
        checksum.update(record.value());
        var id = record.headers().lastHeader("id");
        return List.of(record.offset(), id == null ? "" : new String(id.value()), checksum.getValue());
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> assignedAt.put(partition, Session.now()));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
}
