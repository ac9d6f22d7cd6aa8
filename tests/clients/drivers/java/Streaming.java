import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * A Kafka Streams application that runs until it is killed or its standard input closes. Arguments: bootstrap servers,
 * the topic prefix (also the application ID), a state directory, and configs as name=value.
 *
 * <p>Caching is off, so every update is written and a duplicated or lost record shows in the output.
 */
public class Streaming {
    static final String TEXT = Serdes.String().getClass().getName();

    public static void main(String[] arguments) throws Exception {
        Properties config = new Properties();
        config.putAll(Map.of("bootstrap.servers", arguments[0], "application.id", arguments[1], "state.dir", arguments[2],
            "default.key.serde", TEXT, "default.value.serde", TEXT, "statestore.cache.max.bytes", 0,
            "commit.interval.ms", 100, "num.stream.threads", 2, "consumer.auto.offset.reset", "earliest"));
        for (String setting : List.of(arguments).subList(3, arguments.length)) {
            config.put(setting.substring(0, setting.indexOf('=')), setting.substring(setting.indexOf('=') + 1));
        }
        StreamsBuilder builder = new StreamsBuilder();
        countWords(builder, arguments[1]);
        followOrders(builder, arguments[1]);
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setStateListener((now, before) -> System.out.println(now));
        streams.start();
        while (System.in.read() >= 0) {
            // Standard input has closed, which is the signal to stop.
        }
        streams.close(Duration.ofSeconds(60));
    }

    /** The word count of Kafka's introduction: a repartition topic and a changelog. */
    static void countWords(StreamsBuilder builder, String prefix) {
        builder.<String, String>stream(prefix + "-lines")
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word)
            .count()
            .toStream()
            .mapValues(String::valueOf)
            .to(prefix + "-words");
    }

    /** Orders joined with their payments, then with a table of customers, counted by region and minute. */
    static void followOrders(StreamsBuilder builder, String prefix) {
        KStream<String, String> orders = builder.stream(prefix + "-orders");
        KStream<String, String> payments = builder.stream(prefix + "-payments");
        KTable<String, String> regions = builder.table(prefix + "-customers");
        KStream<String, String> paid = orders.join(payments, (customer, method) -> customer + " " + method,
            JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(10), Duration.ofDays(1)),
            StreamJoined.with(Serdes.String(), Serdes.String(), Serdes.String()));
        paid.to(prefix + "-paid");
        paid.map((order, by) -> KeyValue.pair(by.split(" ")[0], order))
            .leftJoin(regions, (order, region) -> String.valueOf(region))
            .groupBy((customer, region) -> region)
            .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofDays(1)))
            .count()
            .toStream()
            .map((region, count) -> KeyValue.pair(region.key() + "@" + region.window().start(), String.valueOf(count)))
            .to(prefix + "-regions");
    }
}
