import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.locks.LockSupport;

/** One instance of a client, like the Session in common.py. */
class Session {
    static final int PAUSE_MS = 2000, REQUEST_TIMEOUT_MS = 5000, TIMEOUT_MS = 20_000;
    static final ObjectMapper JSON = new ObjectMapper();

    final Path history;
    final String client, profile, name;

    Session(Path history, String client, String profile) {
        this.history = history;
        this.client = client;
        this.profile = profile;
        name = client + "." + UUID.randomUUID().toString().substring(0, 8);
    }

    static double now() {
        Instant now = Instant.now();
        return now.getEpochSecond() + now.getNano() / 1e9;
    }

    static void sleep(long millis) {
        LockSupport.parkNanos(millis * 1_000_000);
    }

    void record(String type, Map<String, ?> fields) {
        Map<String, Object> event = new HashMap<>(fields);
        event.putAll(Map.of("type", type, "time", now(), "client", client));
        try (FileOutputStream file = new FileOutputStream(history.toFile(), true)) {
            file.write((JSON.writeValueAsString(event) + "\n").getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    Properties config(Map<String, ?> own) throws IOException {
        JsonNode login = JSON.readTree(history.resolveSibling("credentials/demo.json").toFile()).get(profile);
        Properties config = new Properties();
        config.putAll(Map.of("bootstrap.servers", login.get("bootstrap").asText(), "client.id", name,
            "ssl.truststore.type", "PEM", "ssl.truststore.location", login.get("ca").asText(),
            "request.timeout.ms", REQUEST_TIMEOUT_MS, "socket.connection.setup.timeout.ms", REQUEST_TIMEOUT_MS,
            "reconnect.backoff.ms", 250, "retry.backoff.ms", 250, "metric.reporters", ""));
        if (login.has("pem")) {
            config.putAll(Map.of("security.protocol", "SSL",
                "ssl.keystore.type", "PEM", "ssl.keystore.location", login.get("pem").asText()));
        } else {
            config.putAll(Map.of("security.protocol", "SASL_SSL", "sasl.mechanism", "SCRAM-SHA-512", "sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";"
                    .formatted(login.get("user").asText(), Files.readString(Path.of(login.get("password").asText())))));
        }
        config.putAll(own);
        return config;
    }
}
