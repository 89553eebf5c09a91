package cashback;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.Service;

@Service
public class Parcel {
    /** Ships a parcel in three durable steps. */
    @Handler
    public String ship(Context ctx, String what) {
        String packed = ctx.run("pack", String.class, () -> what + " in a box");
        String labelled = ctx.run("label", String.class, () -> packed + " with a label");
        return ctx.run("hand over", String.class, () -> labelled + ", gone");
    }
}
