package probe;

import dev.restate.client.Client;
import dev.restate.client.RequestOptions;
import dev.restate.client.SendResponse.SendStatus;
import dev.restate.client.jdk.JdkClient;
import dev.restate.common.Request;
import dev.restate.common.RequestBuilder;
import dev.restate.common.Target;
import dev.restate.serde.Serde;
import dev.restate.serde.TypeTag;
import dev.restate.serde.jackson.JacksonSerdeFactory;
import java.io.InputStream;
import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Map;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Calls the Python sample with the SDK's client, and fails on a wrong result. Takes the ingress's URL and an unused key. */
public class Caller {
    private static final TypeTag<String> TEXT = TypeTag.of(String.class);
    private static final TypeTag<Integer> NUMBER = TypeTag.of(Integer.class);

    private static <T> void expect(T actual, T expected) {
        if (!expected.equals(actual)) {
            throw new AssertionError("got " + actual + ", expected " + expected);
        }
    }

    /** Java ignores {@code SSL_CERT_FILE}. */
    private static SSLContext trusting(Path authority) throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null);
        try (InputStream pem = Files.newInputStream(authority)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext tls = SSLContext.getInstance("TLS");
        tls.init(null, trust.getTrustManagers(), null);
        return tls;
    }

    public static void main(String[] args) throws Exception {
        HttpClient http = HttpClient.newBuilder().sslContext(trusting(Path.of(System.getenv("SSL_CERT_FILE")))).build();
        Map<String, String> headers = Map.of("Authorization", "Bearer " + System.getenv("TOKEN"));
        Client client = JdkClient.of(http, args[0], JacksonSerdeFactory.DEFAULT, RequestOptions.withHeaders(headers).build());
        String key = args[1];

        Target add = Target.virtualObject("Basket", key, "add");
        for (int time = 0; time < 2; time++) {
            expect(client.call(Request.of(add, TEXT, NUMBER, "lamp").idempotencyKey("first")).response(), 1);
        }
        expect(client.idempotentInvocationHandle(add, "first", NUMBER).getOutput().response().getValue(), 1);
        RequestBuilder<String, Integer> rug = Request.of(add, TEXT, NUMBER, "rug").idempotencyKey("second");
        expect(client.send(rug, Duration.ofMillis(10)).attach().response(), 2);
        Target deposit = Target.virtualObject("Account", key, "deposit");
        expect(client.call(Request.of(deposit, NUMBER, NUMBER, 5)).response(), 5);
        Target balance = Target.virtualObject("Account", key, "balance");
        expect(client.call(Request.of(balance, Serde.VOID, NUMBER, null)).response(), 5);

        Request<String, String> run = Request.of(Target.workflow("Delivery", key, "run"), TEXT, TEXT, "Oak Street");
        expect(client.send(run).sendStatus(), SendStatus.ACCEPTED);
        expect(client.send(run).sendStatus(), SendStatus.PREVIOUSLY_ACCEPTED);
        Client.WorkflowHandle<String> delivery = client.workflowHandle("Delivery", key, TEXT);
        expect(delivery.getOutput().response().isReady(), false);
        client.call(Request.of(Target.workflow("Delivery", key, "arrived"), TEXT, Serde.VOID, "fine"));
        expect(delivery.attach().response(), "Oak Street: fine");
    }
}
