package cashback;

import dev.restate.sdk.ObjectContext;
import dev.restate.sdk.SharedObjectContext;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.Shared;
import dev.restate.sdk.annotation.VirtualObject;
import dev.restate.sdk.common.StateKey;

/** A customer's loyalty points. The handlers have no steps, so {@link Main} declares them as turns. */
@VirtualObject
public class Points {
    private static final StateKey<Long> TOTAL = StateKey.of("total", Long.class);

    /** Returns the new total. */
    @Handler
    public long add(ObjectContext ctx, Long points) {
        long total = ctx.get(TOTAL).orElse(0L) + Inputs.required(points);
        ctx.set(TOTAL, total);
        return total;
    }

    @Shared
    public long total(SharedObjectContext ctx) {
        return ctx.get(TOTAL).orElse(0L);
    }
}
