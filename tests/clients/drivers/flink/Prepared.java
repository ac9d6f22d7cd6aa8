import java.util.Properties;
import org.apache.flink.connector.kafka.sink.internal.FlinkKafkaInternalProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs the two phases of a Flink sink transaction in separate processes.
 *
 * <p>Arguments: bootstrap servers, the topic (also the transactional ID), and either a value to write or the producer
 * ID and epoch of the transaction to commit.
 */
public class Prepared {
    public static void main(String[] arguments) {
        Properties config = new Properties();
        config.put("bootstrap.servers", arguments[0]);
        config.put("key.serializer", StringSerializer.class.getName());
        config.put("value.serializer", StringSerializer.class.getName());
        FlinkKafkaInternalProducer<String, String> producer = new FlinkKafkaInternalProducer<>(config, arguments[1]);
        if (arguments.length == 3) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(arguments[1], arguments[2]));
            producer.flush();
            producer.precommitTransaction();
            System.out.println("prepared " + producer.getProducerId() + " " + producer.getEpoch());
        } else {
            producer.resumeTransaction(Long.parseLong(arguments[2]), Short.parseShort(arguments[3]));
            producer.commitTransaction();
        }
        // Exit without closing anything, as if killed.
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }
}
