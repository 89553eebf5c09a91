package probe;

import dev.restate.sdk.SharedWorkflowContext;
import dev.restate.sdk.WorkflowContext;
import dev.restate.sdk.annotation.Shared;
import dev.restate.sdk.annotation.Workflow;
import dev.restate.sdk.common.DurablePromiseKey;

@Workflow
public class JavaProbeGate {
    private static final DurablePromiseKey<String> WORD = DurablePromiseKey.of("word", String.class);

    @Workflow
    public String run(WorkflowContext ctx) {
        return ctx.promise(WORD).future().await();
    }

    @Shared
    public String open(SharedWorkflowContext ctx, String word) {
        String before = ctx.promise(WORD).peek().orElse(null);
        ctx.promiseHandle(WORD).resolve(word);
        return before;
    }
}
