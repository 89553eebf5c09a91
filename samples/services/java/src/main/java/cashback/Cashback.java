package cashback;

import dev.restate.common.Request;
import dev.restate.common.Target;
import dev.restate.sdk.ObjectContext;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.VirtualObject;
import dev.restate.sdk.common.StateKey;
import dev.restate.sdk.common.TerminalException;
import dev.restate.serde.TypeTag;

/** A customer's spending, keyed by name. */
@VirtualObject
public class Cashback {
    private static final TypeTag<Long> MONEY = TypeTag.of(Long.class);
    private static final StateKey<Long> SPENT = StateKey.of("spent", MONEY);

    /** Records a purchase and returns the total spent. */
    @Handler
    public long spend(ObjectContext ctx, Long amount) {
        long spent = ctx.get(SPENT).orElse(0L) + Inputs.required(amount);
        ctx.set(SPENT, spent);
        return spent;
    }

    /** Pays a tenth of the total into the customer's account in the bank sample. Returns the new balance. */
    @Handler
    public long payOut(ObjectContext ctx) {
        long spent = ctx.get(SPENT).orElse(0L);
        if (spent < 10) {
            throw new TerminalException(409, "nothing to pay out");
        }
        ctx.set(SPENT, spent % 10);
        Target deposit = Target.virtualObject("Account", ctx.key(), "deposit");
        return ctx.call(Request.of(deposit, MONEY, MONEY, spent / 10)).await();
    }
}
