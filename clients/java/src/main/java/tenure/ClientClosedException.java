package tenure;

/** The client was closed before the call, or while it waited. */
public final class ClientClosedException extends TenureException {
    private static final long serialVersionUID = 1;

    /** Public for the stubs of tests. */
    public ClientClosedException() {
        super("closed", "the client is closed; create a new one, or close it later", null);
    }
}
