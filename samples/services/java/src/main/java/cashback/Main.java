package cashback;

import dev.restate.sdk.endpoint.Endpoint;
import dev.restate.sdk.http.vertx.RestateHttpServer;

/** Serves cashback, points and parcels, which use only the Restate SDK. */
public class Main {
    public static void main(String[] args) {
        String host = System.getenv().getOrDefault("BIND_IP", "127.0.0.1");
        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "9084"));
        Endpoint.Builder endpoint = Endpoint.builder()
                .bind(new Cashback())
                // Restate's server ignores this metadata.
                .bind(new Points(), service -> service.addMetadata("abide.turn", "true"))
                .bind(new Parcel());
        RestateHttpServer.fromEndpoint(endpoint).listen(port, host).onFailure(error -> {
            System.err.println("cannot listen on " + host + ":" + port + ": " + error.getMessage());
            System.exit(1);
        });
    }
}
