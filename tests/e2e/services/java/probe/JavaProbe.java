package probe;

import dev.restate.common.Request;
import dev.restate.common.RequestBuilder;
import dev.restate.common.Target;
import dev.restate.sdk.Awakeable;
import dev.restate.sdk.DurableFuture;
import dev.restate.sdk.ObjectContext;
import dev.restate.sdk.Select;
import dev.restate.sdk.SharedObjectContext;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.Shared;
import dev.restate.sdk.annotation.VirtualObject;
import dev.restate.sdk.auth.signing.RestateRequestIdentityVerifier;
import dev.restate.sdk.common.RetryPolicy;
import dev.restate.sdk.common.StateKey;
import dev.restate.sdk.common.TerminalException;
import dev.restate.sdk.endpoint.Endpoint;
import dev.restate.sdk.http.vertx.RestateHttpServer;
import dev.restate.serde.TypeTag;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;

/** Exercises every operation of the SDK, with the same results as {@code probe.py}. The SDK has no named signals. */
@VirtualObject
public class JavaProbe {
    private static final StateKey<Integer> A = StateKey.of("a", Integer.class);
    private static final StateKey<String> B = StateKey.of("b", String.class);
    private static final StateKey<Boolean> KEPT = StateKey.of("kept", Boolean.class);
    private static final TypeTag<Long> MONEY = TypeTag.of(Long.class);
    private static final Duration LONG_SLEEP = Duration.ofMinutes(10);

    /** The tests call {@code steps} once per process. */
    private final AtomicInteger attempts = new AtomicInteger();

    private static RequestBuilder<Long, Long> deposit(ObjectContext ctx, long amount) {
        return Request.of(Target.virtualObject("Account", ctx.key(), "deposit"), MONEY, MONEY, amount);
    }

    private static RetryPolicy quickRetries() {
        return RetryPolicy.exponential(Duration.ofMillis(5), 1);
    }

    @Handler
    public List<Object> state(ObjectContext ctx) {
        ctx.set(A, 1);
        ctx.set(B, "two");
        List<String> both = ctx.stateKeys().stream().sorted().toList();
        Integer a = ctx.get(A).orElse(null);
        ctx.clear(A);
        Integer gone = ctx.get(A).orElse(null);
        String b = ctx.get(B).orElse(null);
        ctx.clearAll();
        return Arrays.asList(both, a, gone, b, ctx.stateKeys());
    }

    @Handler
    public void refuse(ObjectContext ctx) {
        ctx.set(KEPT, true);
        throw new TerminalException(418, "no");
    }

    @Shared
    public boolean kept(SharedObjectContext ctx) {
        return ctx.get(KEPT).orElse(false);
    }

    @Handler
    public List<Object> steps(ObjectContext ctx) {
        int done = ctx.run("third", Integer.class, quickRetries(), () -> {
            int before = attempts.getAndIncrement();
            if (before < 2) {
                throw new IllegalStateException("not yet");
            }
            return before;
        });
        try {
            ctx.run("never", quickRetries().setMaxAttempts(2), () -> {
                throw new IllegalStateException("never");
            });
            return List.of(done, "done");
        } catch (TerminalException error) {
            return List.of(done, "given up");
        }
    }

    @Handler
    public List<Object> together(ObjectContext ctx) {
        DurableFuture<Long> call = ctx.call(deposit(ctx, 1));
        DurableFuture<Integer> step = ctx.runAsync("two", Integer.class, () -> 2);
        DurableFuture.all(call, step, ctx.timer(Duration.ofMillis(30))).await();
        String first = Select.<String>select()
                .when(ctx.timer(LONG_SLEEP), nothing -> "late")
                .when(ctx.timer(Duration.ofMillis(10)), nothing -> "early")
                .await();
        return List.of(List.of(call.await(), step.await(), "slept"), first);
    }

    @Handler
    public String awakeable(ObjectContext ctx) {
        Awakeable<String> woken = ctx.awakeable(String.class);
        JavaProbeClient.fromContext(ctx, ctx.key()).send().wake(woken.id());
        return woken.await();
    }

    @Shared
    public void wake(SharedObjectContext ctx, String id) {
        ctx.awakeableHandle(id).resolve(String.class, "woken");
    }

    @Handler
    public List<Object> calls(ObjectContext ctx) {
        long first = ctx.call(deposit(ctx, 5).idempotencyKey("once")).await();
        long second = ctx.call(deposit(ctx, 5).idempotencyKey("once")).await();
        long later = ctx.send(deposit(ctx, 7), Duration.ofMillis(20)).attach().await();
        return List.of(List.of(first, second), later);
    }

    @Handler
    public void cancelled(ObjectContext ctx) {
        try {
            ctx.sleep(LONG_SLEEP);
        } catch (TerminalException error) {
            ctx.set(KEPT, true);
            throw error;
        }
    }

    @Shared
    public List<String> request(SharedObjectContext ctx) {
        Map<String, String> headers = ctx.request().headers();
        return Arrays.asList(headers.get("x-color"), headers.get("authorization"), ctx.random().nextUUID().toString());
    }

    public static void main(String[] args) {
        Duration inactivity = Duration.ofMillis(Long.parseLong(System.getenv("INACTIVITY_MS")));
        boolean lazy = System.getenv("LAZY").equals("1");
        Endpoint.Builder endpoint = Endpoint.builder()
                .bind(new JavaProbe(), service -> service.inactivityTimeout(inactivity).enableLazyState(lazy))
                .bind(new JavaProbeGate(), service -> service.inactivityTimeout(inactivity))
                .withRequestIdentityVerifier(RestateRequestIdentityVerifier.fromKey(System.getenv("IDENTITY")));
        RestateHttpServer.fromEndpoint(endpoint).listen(Integer.parseInt(System.getenv("PORT")), "127.0.0.1");
    }
}
