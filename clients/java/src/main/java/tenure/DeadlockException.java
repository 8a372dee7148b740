package tenure;

import java.io.Serializable;
import java.util.List;

/** The wait would never end. Release the outer locks and begin again. */
public final class DeadlockException extends TenureException {
    private static final long serialVersionUID = 1;

    /** An owner that holds one lock and waits for another. The note is empty if there is none. */
    public record Member(String holds, String waitsFor, String note) implements Serializable {}

    private final Member[] cycle;

    /** Public for the stubs of tests. */
    public DeadlockException(String description, List<Member> cycle) {
        super("deadlock", "deadlock: " + description, null);
        this.cycle = cycle.toArray(new Member[0]);
    }

    /** Returns the owners that would wait for each other. */
    public List<Member> cycle() {
        return List.of(cycle);
    }
}
