package tenure;

import static java.util.Objects.requireNonNull;
import static tenure.Arguments.require;

import java.time.Duration;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;

/** When and how a job runs. Each method returns a changed copy. The server checks the schedule at each call. */
public final class JobOptions {
    private final Map<String, Object> schedule;
    private final Map<String, Object> fields;
    private final LockOptions lock;
    private final long ttlNanos;

    private JobOptions(Map<String, Object> schedule, Map<String, Object> fields, LockOptions lock, long ttlNanos) {
        this.schedule = schedule;
        this.fields = fields;
        this.lock = lock;
        this.ttlNanos = ttlNanos;
    }

    /** Returns options for a job that is due when 90 % of the interval have passed since its last run began. */
    public static JobOptions every(Duration every) {
        long nanos = Arguments.positiveNanos(every, "every");
        // Only a server without jobs gets the delay.
        LockOptions lock = LockOptions.exclusive().atLeast(Duration.ofNanos(nanos / 10 * 9));
        return new JobOptions(Map.of("every", Json.seconds(nanos)), Map.of(), lock, 0);
    }

    /** Returns options for one run in each period of a cron expression, in UTC. */
    public static JobOptions schedule(String expression) {
        return schedule(expression, ZoneOffset.UTC);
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
        return new JobOptions(Map.of("schedule", expression, "time_zone", id), Map.of(), LockOptions.exclusive(), 0);
    }

    /** Sets how often other calls repeat a run without success within its period: up to 10, by default 0. */
    public JobOptions retries(int retries) {
        require(retries >= 0, "retries must not be negative");
        return with("retries", retries);
    }

    /** Sets when a run is reported as hung, by default after the length of its period. */
    public JobOptions hungAfter(Duration hungAfter) {
        return with("hung_after", Json.seconds(Arguments.positiveNanos(hungAfter, "hungAfter")));
    }

    /** Runs the job even if it is not due. That does not move the next run. */
    public JobOptions rerun() {
        return with("rerun", true);
    }

    /** Limits a run as {@link LockOptions#atMost} does. It is then recorded as stopped. */
    public JobOptions atMost(Duration atMost) {
        return new JobOptions(schedule, fields, lock.atMost(atMost), ttlNanos);
    }

    /** Sets how long the run's lock outlasts a program that has died. The default follows from the schedule. */
    public JobOptions sessionTtl(Duration ttl) {
        return new JobOptions(schedule, fields, lock, Arguments.positiveNanos(ttl, "ttl"));
    }

    Map<String, Object> planFields() {
        return schedule;
    }

    Map<String, Object> startFields() {
        Map<String, Object> start = new LinkedHashMap<>(schedule);
        start.putAll(fields);
        return start;
    }

    LockOptions lock() {
        return lock;
    }

    Optional<Long> ttlNanos() {
        return ttlNanos > 0 ? Optional.of(ttlNanos) : Optional.empty();
    }

    /** Whether a lock with a delay can replace the job. */
    boolean isOnlyInterval() {
        return schedule.containsKey("every") && (fields.isEmpty() || fields.equals(Map.of("retries", 0)));
    }

    private JobOptions with(String field, Object value) {
        Map<String, Object> changed = new LinkedHashMap<>(fields);
        changed.put(field, value);
        return new JobOptions(schedule, changed, lock, ttlNanos);
    }
}
