import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/** Prints the configs and features of the Kafka on the class path, one per line, with tab-separated fields. */
public class Definitions {
    public static void main(String[] arguments) {
        print("topic", LogConfig.configKeys());
        print("group", GroupConfig.CONFIG_DEF.configKeys());
        print("broker", AbstractKafkaConfig.CONFIG_DEF.configKeys());
        for (Feature feature : Feature.PRODUCTION_FEATURES) {
            System.out.println("feature\t" + feature.featureName() + "\t" + feature.latestProduction());
        }
    }

    static void print(String scope, Map<String, ConfigDef.ConfigKey> keys) {
        for (ConfigDef.ConfigKey key : keys.values()) {
            String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            System.out.println(String.join("\t", scope, key.name, key.type.name(), value, "" + key.internalConfig));
        }
    }
}
