package tenure;

/** Others can have the lock now. Stop the work. */
public final class LockLostException extends TenureException {
    private static final long serialVersionUID = 1;

    private final Stop loss;

    /** Public for the stubs of tests. */
    public LockLostException(String name, String reason) {
        this(name, Stop.loss(reason));
    }

    LockLostException(String name, Stop loss) {
        super("lost", "The lock " + name + " is lost: " + loss + explain(loss.reason()), loss.cause());
        this.loss = loss;
    }

    /**
     * Returns {@code unreachable}, {@code at_most}, {@code closed}, or a reason of the server such as {@code broken} and
     * {@code session_ended}. With {@code unreachable}, the cause is the last failure of a keep-alive.
     */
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

    Stop notice() {
        return loss;
    }

    private static String explain(String reason) {
        return switch (String.valueOf(reason)) {
            case "unreachable" -> ". No server has renewed the lock in time";
            case "at_most" -> ". The work took longer than the lock's time limit, such as atMost or lockAtMostFor";
            case "closed" -> ". The client was closed before the work had ended";
            case "broken" -> ". An operator has taken the lock away";
            case "expired" -> ". The lock was not renewed in time";
            case "session_ended" -> ". The client's session has expired or was ended";
            case "unknown" -> ". The server has no record of the grant";
            default -> "";
        };
    }
}
