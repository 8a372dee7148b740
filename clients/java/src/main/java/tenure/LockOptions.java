package tenure;

import static java.util.Objects.requireNonNull;
import static tenure.Arguments.require;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** How a lock is taken. Each method returns a changed copy, so options can be shared and kept in constants. */
public final class LockOptions {
    private final Map<String, Object> mode;
    private final Map<String, Object> fields;
    private final long atMostNanos;
    private final GrantState outer;
    private final boolean isIndependent;

    private LockOptions(Map<String, Object> mode) {
        this(mode, Map.of(), 0, null, false);
    }

    private LockOptions(
            Map<String, Object> mode,
            Map<String, Object> fields,
            long atMostNanos,
            GrantState outer,
            boolean isIndependent) {
        this.mode = mode;
        this.fields = fields;
        this.atMostNanos = atMostNanos;
        this.outer = outer;
        this.isIndependent = isIndependent;
    }

    /** Returns the default: one holder at a time. */
    public static LockOptions exclusive() {
        return new LockOptions(Map.of());
    }

    /** Returns options for a lock that is held together with other shared holders, but no exclusive one. */
    public static LockOptions shared() {
        return new LockOptions(Map.of("mode", "shared"));
    }

    /** Returns options for one permit of a semaphore of this size. */
    public static LockOptions semaphore(int permits) {
        return semaphore(permits, 1);
    }

    /** Returns options for {@code weight} permits of a semaphore. All holders must give the same size. */
    public static LockOptions semaphore(int permits, int weight) {
        require(permits > 0, "permits must be positive", permits);
        require(weight > 0 && weight <= permits, "weight must be from 1 to permits (" + permits + ")", weight);
        return new LockOptions(Map.of("permits", permits, "weight", weight));
    }

    /** Sets the text that others see, up to 1,024 bytes. The default is {@code user@host:pid program}. */
    public LockOptions note(String note) {
        return with("note", Arguments.text(note, "note", 1024));
    }

    /** Sets the minimum time from this grant to the next one, even if the lock is released earlier. */
    public LockOptions atLeast(Duration atLeast) {
        return with("at_least", Json.seconds(Arguments.nanos(atLeast, "atLeast")));
    }

    /**
     * Limits a grant whose work may hang or forget it. After this time it is lost with the reason {@code at_most}. A
     * {@linkplain Tenure.Builder#grace grace} later it is released, even if the work still runs.
     */
    public LockOptions atMost(Duration atMost) {
        long nanos = Arguments.positiveNanos(atMost, "atMost");
        return new LockOptions(mode, fields, nanos, outer, isIndependent);
    }

    /** Keeps the lock unavailable for this long, up to 60 s, if the session ends without a release. */
    public LockOptions lockDelay(Duration lockDelay) {
        long nanos = Arguments.nanos(lockDelay, "lockDelay");
        require(nanos <= TimeUnit.MINUTES.toNanos(1), "lockDelay must be at most 60 s", lockDelay);
        return with("lock_delay", Json.seconds(nanos));
    }

    /**
     * Declares that this lock is part of the work under {@code outer}. Then it gets the notices of that grant, and a
     * deadlock is reported. This is automatic for blocking calls inside {@code withLock}, {@code asLock}, {@code once}
     * and {@code lead}.
     */
    public LockOptions inside(Grant outer) {
        return new LockOptions(
                mode, fields, atMostNanos, requireNonNull(outer, "outer").state(), isIndependent);
    }

    /** Separates the grant from the block in which it is acquired. Use this if it is passed on to other work. */
    public LockOptions independent() {
        return new LockOptions(mode, fields, atMostNanos, outer, true);
    }

    /** 0 without a limit. */
    long atMostNanos() {
        return atMostNanos;
    }

    GrantState outer() {
        return outer;
    }

    boolean isIndependent() {
        return isIndependent;
    }

    boolean isExclusive() {
        return mode.isEmpty();
    }

    /** Whether a grant with these options keeps out all that one with the others would. */
    boolean covers(LockOptions other) {
        return isExclusive() || mode.equals(other.mode);
    }

    Map<String, Object> lockFields(String name) {
        Map<String, Object> lock = new LinkedHashMap<>(mode);
        lock.put("name", name);
        return lock;
    }

    Map<String, Object> requestFields(String defaultNote) {
        Map<String, Object> request = new LinkedHashMap<>(fields);
        request.putIfAbsent("note", defaultNote);
        return request;
    }

    private LockOptions with(String field, Object value) {
        Map<String, Object> changed = new LinkedHashMap<>(fields);
        changed.put(field, value);
        return new LockOptions(mode, changed, atMostNanos, outer, isIndependent);
    }
}
