package tenure;

import java.io.Serializable;
import java.time.Duration;
import java.util.Optional;

/** The notice that the work under a grant should end, with its cause. */
public final class Stop implements Serializable {
    private static final long serialVersionUID = 1;

    private final String reason;
    private final String by;
    private final String why;
    private final boolean isLoss;
    private final Duration within;
    private final Failure failure;
    /** The name of the outer lock that has got this notice, or empty. */
    private final String outer;

    private Stop(String reason, String by, String why, boolean isLoss, Duration within, Failure failure, String outer) {
        this.reason = reason;
        this.by = by;
        this.why = why;
        this.isLoss = isLoss;
        this.within = within;
        this.failure = failure;
        this.outer = outer;
    }

    /**
     * Returns {@code recalled}, {@code closed}, or the {@linkplain LockLostException#reason reason of a loss}. A grant
     * inside another one gets the reason of that.
     */
    public String reason() {
        return reason;
    }

    /** Returns whether the lock is lost. Otherwise it is still held and renewed, and the work can end in order. */
    public boolean isLoss() {
        return isLoss;
    }

    /** Returns the name of the operator's key, or the empty string if no operator has caused this. */
    public String by() {
        return by;
    }

    /** Returns the reason that the operator has given, or the empty string. */
    public String why() {
        return why;
    }

    /** Returns the time that a recall leaves for the release. */
    public Optional<Duration> within() {
        return Optional.ofNullable(within);
    }

    @Override
    public String toString() {
        return reason
                + (outer.isEmpty() ? "" : " (the outer lock " + outer + ")")
                + (by.isEmpty() ? "" : " (by " + by + ": " + why + ")")
                + (failure == null ? "" : " (" + failure.getMessage() + ")");
    }

    static Stop loss(String reason) {
        return loss(reason, "", "");
    }

    static Stop loss(Response notice) {
        return loss(notice.text("reason"), notice.text("by"), notice.text("why"));
    }

    static Stop loss(String reason, String by, String why) {
        return new Stop(reason, by, why, true, null, null, "");
    }

    static Stop unreachable(Failure failure) {
        return new Stop("unreachable", "", "", true, null, failure, "");
    }

    static Stop recall(Duration within, String by, String why) {
        return new Stop("recalled", by, why, false, within, null, "");
    }

    static Stop closing() {
        return new Stop("closed", "", "", false, null, null, "");
    }

    Stop inside(String name) {
        return outer.isEmpty() ? new Stop(reason, by, why, isLoss, within, failure, name) : this;
    }

    Throwable cause() {
        return failure == null ? null : failure.origin();
    }
}
