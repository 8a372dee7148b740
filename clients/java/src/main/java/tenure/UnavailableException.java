package tenure;

/** No server has executed the request. Try again later. */
public final class UnavailableException extends TenureException {
    private static final long serialVersionUID = 1;

    /** Public for the stubs of tests. */
    public UnavailableException(String problem, Throwable cause) {
        super("unavailable", "no server is available (it is safe to try again): " + problem, cause);
    }
}
