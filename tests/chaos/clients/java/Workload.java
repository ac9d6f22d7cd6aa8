import java.nio.file.Path;
import java.util.List;
import java.util.Map;

/** Runs the Java clients until standard input closes. Arguments: the history, and the seed's features. */
public class Workload {
    interface Client {
        void run(Session session) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        Path history = Path.of(arguments[0]);
        List<String> features = List.of(arguments);
        boolean newProtocols = features.contains("new_protocols");
        supervise(history, BulkProducer.TOPIC, "external", session -> BulkProducer.run(session, 4000));
        if (features.contains("mirror")) {
            supervise(history, "mirrored-orders", "mtls", session -> BulkProducer.run(session, 500));
        }
        for (int member = 0; member < 3; member++) {
            supervise(history, "java", "mtls", session -> new Member().run(session, newProtocols));
        }
        if (features.contains("streams")) {
            supervise(history, "streams", "mtls", session -> Counter.run(session, newProtocols));
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    /** Restarts a client whenever it ends, as Kubernetes would. */
    static void supervise(Path history, String name, String profile, Client client) {
        new Thread(() -> {
            while (true) {
                Session session = new Session(history, name, profile);
                try {
                    client.run(session);
                } catch (Exception error) {
                    session.record("client_error", Map.of("message", error + ", caused by " + error.getCause()));
                    Session.sleep(Session.PAUSE_MS);
                }
            }
        }).start();
    }
}
