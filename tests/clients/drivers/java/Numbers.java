import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A Kafka Connect source that emits 0, 1, 2 up to `count`. It resumes from its stored offset alone. */
public class Numbers extends SourceConnector {
    private Map<String, String> config;

    @Override
    public void start(Map<String, String> given) {
        config = given;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Counter.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int most) {
        return List.of(config);
    }

    @Override
    public void stop() {
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef()
            .define("topic", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "")
            .define("count", ConfigDef.Type.LONG, ConfigDef.Importance.HIGH, "");
    }

    @Override
    public String version() {
        return "1";
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> given) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    /** The connector's task. */
    public static class Counter extends SourceTask {
        private static final Map<String, String> PLACE = Map.of("numbers", "all");
        private String topic;
        private long next;
        private long count;

        @Override
        public void start(Map<String, String> given) {
            topic = given.get("topic");
            count = Long.parseLong(given.get("count"));
            Map<String, Object> last = context.offsetStorageReader().offset(PLACE);
            next = last == null ? 0 : (Long) last.get("next");
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(20);
            List<SourceRecord> records = new ArrayList<>();
            while (next < count && records.size() < 10) {
                String value = String.valueOf(next++);
                records.add(new SourceRecord(PLACE, Map.of("next", next), topic, Schema.STRING_SCHEMA, value));
            }
            return records;
        }

        @Override
        public void stop() {
        }

        @Override
        public String version() {
            return "1";
        }
    }
}
