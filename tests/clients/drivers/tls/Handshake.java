import java.util.Map;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLSocket;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;

/** Prints whether Kafka's TLS client accepts each server. The arguments are pairs of a truststore and a local port. */
public class Handshake {
    public static void main(String[] arguments) throws Exception {
        for (int i = 0; i < arguments.length; i += 2) {
            var config = Map.of(
                "bootstrap.servers", "localhost:" + arguments[i + 1],
                "ssl.truststore.type", "PEM",
                "ssl.truststore.location", arguments[i]);
            var factory = new DefaultSslEngineFactory();
            factory.configure(new AdminClientConfig(config).values());
            var sockets = factory.sslContext().getSocketFactory();
            try (var socket = (SSLSocket) sockets.createSocket("localhost", Integer.parseInt(arguments[i + 1]))) {
                var parameters = socket.getSSLParameters();
                parameters.setEndpointIdentificationAlgorithm("https");
                socket.setSSLParameters(parameters);
                socket.startHandshake();
                System.out.println("accepted");
            } catch (SSLHandshakeException refusal) {
                System.out.println("refused");
            }
        }
    }
}
