package tenure;

/** A server may have executed the request. The client frees the lock in the background. */
public final class OutcomeUnknownException extends TenureException {
    private static final long serialVersionUID = 1;

    /** Public for the stubs of tests. */
    public OutcomeUnknownException(String problem, Throwable cause) {
        super("unknown", "the outcome is unknown (a server may have executed the request): " + problem, cause);
    }
}
