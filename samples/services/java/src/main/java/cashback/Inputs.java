package cashback;

import dev.restate.sdk.common.TerminalException;

final class Inputs {
    private Inputs() {}

    /** Refuses a JSON {@code null} for good. Any other exception would be retried, and block the key meanwhile. */
    static long required(Long number) {
        if (number == null) {
            throw new TerminalException(400, "the input must be a number");
        }
        return number;
    }
}
