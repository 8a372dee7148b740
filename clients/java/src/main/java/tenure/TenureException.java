package tenure;

/** The failure of a call. Each subclass stands for one next step of the caller. */
public abstract class TenureException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final String code;

    TenureException(String code, String message, Throwable cause) {
        super(message, cause);
        this.code = code;
    }

    /** Returns the server's code, such as {@code timed_out}, or a word of the client, such as {@code closed}. */
    public String code() {
        return code;
    }
}
