package tenure;

import static tenure.Arguments.require;

import java.time.Duration;
import java.util.Objects;

/** How a lock is taken. Each method returns a changed copy, so options can be shared and kept in constants. */
public final class LockOptions {
    final Grant outer;
    final boolean isIndependent;
    private final String claim;
    private final String note;
    private final long atLeastNanos;

    private LockOptions(String claim, String note, long atLeastNanos, Grant outer, boolean isIndependent) {
        this.claim = claim;
        this.note = note;
        this.atLeastNanos = atLeastNanos;
        this.outer = outer;
        this.isIndependent = isIndependent;
    }

    /** Returns the default: one holder at a time. */
    public static LockOptions exclusive() {
        return new LockOptions("", null, 0, null, false);
    }

    /** Returns options for a lock that is held together with other shared holders, but no exclusive one. */
    public static LockOptions shared() {
        return new LockOptions("&mode=shared", null, 0, null, false);
    }

    /** Returns options for one permit of a semaphore of this size. */
    public static LockOptions semaphore(int permits) {
        return semaphore(permits, 1);
    }

    /** Returns options for {@code weight} permits of a semaphore. All holders must give the same size. */
    public static LockOptions semaphore(int permits, int weight) {
        require(permits > 0, "permits must be positive");
        require(weight > 0 && weight <= permits, "weight must be 1 to permits");
        return new LockOptions("&permits=" + permits + "&weight=" + weight, null, 0, null, false);
    }

    /** Sets the text that others see, up to 1,024 bytes. The default is {@code user@host:pid program}. */
    public LockOptions note(String note) {
        return new LockOptions(claim, Arguments.text(note, "note", 1024), atLeastNanos, outer, isIndependent);
    }

    /** Sets the minimum time from this grant to the next one, even if the lock is released earlier. */
    public LockOptions atLeast(Duration atLeast) {
        return new LockOptions(claim, note, Arguments.nanos(atLeast, "atLeast"), outer, isIndependent);
    }

    /**
     * Declares that the holder of {@code outer} waits for this lock, so that a deadlock is reported. This is automatic
     * on the thread that has acquired {@code outer}.
     */
    public LockOptions inside(Grant outer) {
        return new LockOptions(claim, note, atLeastNanos, Objects.requireNonNull(outer, "outer"), isIndependent);
    }

    /**
     * Separates the grant from the other locks of the calling thread. Use this if the thread passes the grant on and
     * continues with other work, which may then wait for the same name.
     */
    public LockOptions independent() {
        return new LockOptions(claim, note, atLeastNanos, outer, true);
    }

    String form(String defaultNote) {
        return claim
                + Call.field("note", Objects.requireNonNullElse(note, defaultNote))
                + (atLeastNanos == 0 ? "" : "&at_least=" + Call.seconds(atLeastNanos))
                + (outer == null ? "" : Call.field("under", outer.lease));
    }
}
