package tenure;

import java.io.Serializable;

/** Others can have the lock now. Stop the work. */
public final class LockLostException extends TenureException {
    private static final long serialVersionUID = 1;

    record Loss(String reason, String by, String why) implements Serializable {
        String describe(String name) {
            return "The lock " + name + " is lost: " + reason + (by.isEmpty() ? "" : " (by " + by + ": " + why + ")");
        }
    }

    private final Loss loss;

    LockLostException(String name, Loss loss) {
        super("lost", loss.describe(name), null);
        this.loss = loss;
    }

    /** Returns {@code unreachable}, {@code closed}, or a reason of the server: {@code broken}, {@code session_ended}. */
    public String reason() {
        return loss.reason();
    }

    /** Returns the name of the operator's key. It is empty unless an operator has ended the grant. */
    public String by() {
        return loss.by();
    }

    /** Returns the reason that the operator has given, or the empty string. */
    public String why() {
        return loss.why();
    }
}
