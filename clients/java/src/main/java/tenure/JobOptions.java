package tenure;

import static java.util.Objects.requireNonNull;
import static tenure.Arguments.require;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/** When and how a job runs. Each method returns a changed copy. The server checks the schedule at each call. */
public final class JobOptions {
    private static final Duration DURATION_MAX = Duration.ofDays(366);
    private static final Duration HALF_A_YEAR = Duration.ofDays(182);

    private final Map<String, Object> schedule;
    private final Map<String, Object> fields;
    private final LockOptions lock;
    private final long ttlNanos;
    private final long waitNanos;

    private JobOptions(
            Map<String, Object> schedule, Map<String, Object> fields, LockOptions lock, long ttlNanos, long waitNanos) {
        this.schedule = schedule;
        this.fields = fields;
        this.lock = lock;
        this.ttlNanos = ttlNanos;
        this.waitNanos = waitNanos;
    }

    /** Returns options for a job that is due when 90 % of the interval have passed since its last run began. */
    public static JobOptions every(Duration every) {
        long nanos = Arguments.positiveNanos(every, "every");
        // The delay is sent only if the run gets no session of its own.
        LockOptions lock = LockOptions.exclusive().atLeast(Duration.ofNanos(nanos / 10 * 9));
        return new JobOptions(Map.of("every", Json.seconds(nanos)), Map.of(), lock, 0, Arguments.FOREVER_NANOS);
    }

    /**
     * Returns options for one run in each period of a cron expression. A new job takes the JVM's zone. An existing job
     * keeps its stored zone, and a call logs a warning if the JVM's would give other times.
     */
    public static JobOptions schedule(String expression) {
        Arguments.text(expression, "expression", 1024);
        return new JobOptions(
                Map.of("schedule", expression), Map.of(), LockOptions.exclusive(), 0, Arguments.FOREVER_NANOS);
    }

    /**
     * Returns options for one run in each period of a cron expression.
     *
     * @param expression five fields, or six with seconds first
     * @param zone UTC, or a region such as {@code Europe/Berlin}
     */
    public static JobOptions schedule(String expression, ZoneId zone) {
        Arguments.text(expression, "expression", 1024);
        String id = requireNonNull(zone, "zone").equals(ZoneOffset.UTC) ? "UTC" : zone.getId();
        return new JobOptions(
                Map.of("schedule", expression, "time_zone", id),
                Map.of(),
                LockOptions.exclusive(),
                0,
                Arguments.FOREVER_NANOS);
    }

    /** Sets how often other calls repeat a run without success within its period: up to 10, by default 0. */
    public JobOptions retries(int retries) {
        require(retries >= 0, "retries must not be negative", retries);
        return with("retries", retries);
    }

    /** Sets when a run is reported as hung, by default after the length of its period. */
    public JobOptions hungAfter(Duration hungAfter) {
        return with("hung_after", Json.seconds(Arguments.positiveNanos(hungAfter, "hungAfter")));
    }

    /**
     * Sets how late a run may begin before the job is reported as overdue: up to 366 days, by default half a period and an
     * hour at most.
     */
    public JobOptions overdueAfter(Duration overdueAfter) {
        long nanos = Arguments.positiveNanos(overdueAfter, "overdueAfter");
        require(nanos <= DURATION_MAX.toNanos(), "overdueAfter must be at most 366 days", overdueAfter);
        return with("overdue_after", Json.seconds(nanos));
    }

    /**
     * Limits how long a call waits for the job's lock, by default until the end of the period. At the limit it logs a
     * warning and returns false; with zero, at once. More than 366 days are no limit.
     */
    public JobOptions waitAtMost(Duration wait) {
        return new JobOptions(schedule, fields, lock, ttlNanos, Arguments.nanos(wait, "wait"));
    }

    /** Runs the job even if it is not due. That does not move the next run. */
    public JobOptions rerun() {
        return with("rerun", true);
    }

    /** Limits a run as {@link LockOptions#atMost} does. It is then recorded as stopped. */
    public JobOptions atMost(Duration atMost) {
        return new JobOptions(schedule, fields, lock.atMost(atMost), ttlNanos, waitNanos);
    }

    /** Sets how long the run's lock outlasts a program that has died. The default follows from the schedule. */
    public JobOptions sessionTtl(Duration ttl) {
        return new JobOptions(schedule, fields, lock, Arguments.positiveNanos(ttl, "ttl"), waitNanos);
    }

    Map<String, Object> planFields() {
        return schedule;
    }

    /** For a job that has no zone yet. */
    JobOptions inLocalZone(ZoneId zone, Instant now) {
        var rules = zone.getRules();
        // UTC has many names, which would count as different schedules.
        boolean isUtc = rules.getOffset(now).equals(ZoneOffset.UTC) && rules.nextTransition(now) == null;
        require(
                isUtc || ZoneId.getAvailableZoneIds().contains(zone.getId()),
                "the JVM's time zone has no known name; give one with JobOptions.schedule(expression, zone)");
        Map<String, Object> changed = new LinkedHashMap<>(schedule);
        changed.put("time_zone", isUtc ? "UTC" : zone.getId());
        return new JobOptions(changed, fields, lock, ttlNanos, waitNanos);
    }

    Map<String, Object> startFields(ZoneId localZone, Instant now) {
        Map<String, Object> start = new LinkedHashMap<>(schedule);
        start.putAll(fields);
        if (waitNanos <= DURATION_MAX.toNanos()) {
            start.put("wait", Json.seconds(waitNanos));
        }
        if (schedule.containsKey("schedule") && !schedule.containsKey("time_zone")) {
            var offsets = Stream.of(now, now.plus(HALF_A_YEAR)).map(localZone.getRules()::getOffset);
            start.put("utc_offsets", offsets.map(ZoneOffset::getTotalSeconds).toList());
        }
        return start;
    }

    LockOptions lock() {
        return lock;
    }

    Optional<Long> ttlNanos() {
        return ttlNanos > 0 ? Optional.of(ttlNanos) : Optional.empty();
    }

    boolean isOnlyInterval() {
        return schedule.containsKey("every") && (fields.isEmpty() || fields.equals(Map.of("retries", 0)));
    }

    /** Whether a lock with a delay, in the session of the client, would ignore an option. */
    boolean needsOwnSession() {
        return !isOnlyInterval() || ttlNanos > 0 || waitNanos < Arguments.FOREVER_NANOS;
    }

    private JobOptions with(String field, Object value) {
        Map<String, Object> changed = new LinkedHashMap<>(fields);
        changed.put(field, value);
        return new JobOptions(schedule, changed, lock, ttlNanos, waitNanos);
    }
}
