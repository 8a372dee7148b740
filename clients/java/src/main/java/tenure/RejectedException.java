package tenure;

/** The request is wrong or not allowed. {@link #code} tells why. */
public final class RejectedException extends TenureException {
    private static final long serialVersionUID = 1;
    private final String detail;

    /** Public for the stubs of tests. */
    public RejectedException(String code, String detail) {
        super(code, code + ": " + detail, null);
        this.detail = detail;
    }

    /** Returns the explanation for people. */
    public String detail() {
        return detail;
    }
}
