package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/** The steps of one call of {@link Tenure#once}, on the caller's thread and outside the monitor. */
final class Once {
    private static final Set<String> CODES_OF_ENDED_STARTS = Set.of("session_ended", "request_finished", "lost");

    private final Client client;
    private final JobOptions options;
    private final Claim claim;
    private final JobRun run;
    private final long startNanos = System.nanoTime();
    private String lastWarning = "";

    Once(Client client, String name, JobOptions options) {
        this.client = client;
        this.options = options;
        claim = client.claim(List.of(name), 0, options.lock(), Claim.Use.RUN);
        run = new JobRun(client, claim);
    }

    <E extends Exception> boolean run(Tenure.Task<E> task) throws E {
        client.shutdown().register(run);
        try {
            Optional<Grant> due = acquire();
            return due.isPresent() && client.blocks().<Boolean, E>run(due.get(), grant -> work(task, grant));
        } finally {
            run.leave();
        }
    }

    private static <E extends Exception> boolean work(Tenure.Task<E> task, Grant grant) throws E {
        var holding = (Holding) grant.state();
        // Already now, because the task can close its grant.
        holding.setRunEnd(RunEnd.FINISHED);
        try {
            task.run(grant);
            return true;
        } catch (Throwable e) {
            // The first needs no memory.
            holding.setRunEnd(RunEnd.FAILED);
            holding.setRunEnd(RunEnd.of(e, holding.stop().value()));
            throw e;
        }
    }

    private Optional<Grant> acquire() {
        try {
            return Optional.of(begin().orElseGet(this::acquireWithDelay));
        } catch (LockHeldException e) {
            client.reporter().log(Level.INFO, "Skipped " + claim.name() + ": it is running or not yet due");
            return Optional.empty();
        }
    }

    private Grant acquireWithDelay() {
        run.leave();
        return client.acquire(claim.names(), 0, claim.options(), claim.use()).awaitUninterruptibly();
    }

    /** Throws {@link LockHeldException} for a skipped start. Returns nothing if a lock with a delay must replace it. */
    private Optional<Grant> begin() {
        try {
            Response plan = run.plan(options.planFields());
            warn(message(plan, "warning"));
            if (!plan.isSuccess()) {
                throw toException(plan);
            }
            return start(plan);
        } catch (TenureException e) {
            client.reporter().report(listener -> listener.failed(claim.name(), e));
            throw e;
        }
    }

    private Optional<Grant> start(Response plan) {
        Map<String, Object> fields = startFields(plan);
        var backoff = new Backoff();
        while (true) {
            Optional<Response> rejection = run.openSession(options.ttlNanos().orElse(plan.nanos("ttl")));
            if (rejection.isPresent()) {
                return allowSessionOfClient(rejection.get());
            }
            Response response = run.start(fields, fields.containsKey("continuation") ? holdNanos(plan) : 0);
            warn(message(response, "warning"));
            if (!response.isSuccess() && !CODES_OF_ENDED_STARTS.contains(response.code())) {
                throw toException(response);
            }
            Optional<Grant> grant = run.admit(response);
            if (grant.isPresent()) {
                Duration waited = grant.get().state().endWait(startNanos);
                client.reporter().report(listener -> listener.acquired(claim.name(), waited));
                return grant;
            }
            if (!response.text("started").equals("false")) {
                backoff.pause();
            } else if (response.has("retry_after") && run.awaitRetry(response.nanos("retry_after"))) {
                fields.put("continuation", response.text("continuation"));
            } else {
                throw new LockHeldException("held", message(response, "message"), response.holders());
            }
        }
    }

    private Map<String, Object> startFields(Response plan) {
        ZoneId zone = ZoneId.systemDefault();
        Instant now = Instant.now();
        JobOptions job = plan.text("needs_time_zone").equals("true") ? options.inLocalZone(zone, now) : options;
        Map<String, Object> fields = job.startFields(zone, now);
        fields.put("hold", Json.seconds(holdNanos(plan)));
        fields.putAll(Map.of("owner", claim.use().ownerPrefix + "java", "host", client.host(), "note", client.note()));
        claim.outerLease().ifPresent(lease -> fields.put("under", lease));
        return fields;
    }

    private static long holdNanos(Response plan) {
        return Math.min(plan.nanos("hold"), Request.HOLD_NANOS);
    }

    private String message(Response response, String field) {
        return client.namespace().shortenIn(response.text(field), claim.name());
    }

    /** Each response of a long wait can have the same warning. */
    private void warn(String warning) {
        if (!warning.isEmpty() && !warning.equals(lastWarning)) {
            lastWarning = warning;
            client.reporter().log(Level.WARNING, warning);
            client.reporter().flush();
        }
    }

    /** Throws unless there are too many sessions, and the call needs none for itself. */
    private Optional<Grant> allowSessionOfClient(Response rejection) {
        if (!rejection.text("limit").equals("sessions") || options.needsOwnSession()) {
            throw rejection.toException(claim.names());
        }
        return Optional.empty();
    }

    private RuntimeException toException(Response rejection) {
        return rejection.status() == 400 && !options.isOnlyInterval()
                ? new IllegalArgumentException(rejection.text("detail"))
                : rejection.toException(claim.names());
    }
}
