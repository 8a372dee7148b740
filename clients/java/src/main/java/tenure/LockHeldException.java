package tenure;

import java.io.Serializable;
import java.util.List;

/** Others hold the lock, and the wait is over. */
public final class LockHeldException extends TenureException {
    private static final long serialVersionUID = 1;

    /** A holder of the lock. The note and the ID of the session are empty if it has none. */
    public record Holder(String note, String session, long token) implements Serializable {}

    private final Holder[] holders;

    /** Public for the stubs of tests. */
    public LockHeldException(String code, String detail, List<Holder> holders) {
        super(code, detail, null);
        this.holders = holders.toArray(new Holder[0]);
    }

    /** Returns the holders that the server has named. There are none if only a delay blocks the lock. */
    public List<Holder> holders() {
        return List.of(holders);
    }
}
