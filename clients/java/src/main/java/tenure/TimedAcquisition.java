package tenure;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

/**
 * The steps of one call of {@link Tenure#tryAcquireTimed}, on the caller's thread and outside the monitor. The acquire has
 * only the TTL of a session, so that a grant whose response is lost does not last for the whole time.
 */
final class TimedAcquisition {
    private static final Set<String> CODES_OF_ENDED_REQUESTS = Set.of("request_finished", "lost");

    private final Client client;
    private final String name;
    private final String fullName;
    private final long atMostNanos;
    private final TtlLimit ttlLimit = new TtlLimit();
    private final long startNanos = System.nanoTime();
    /** When the successful attempt began. */
    private Moment sent;

    TimedAcquisition(Client client, String name, long atMostNanos) {
        this.client = client;
        this.name = name;
        fullName = client.namespace().qualify(name);
        this.atMostNanos = atMostNanos;
    }

    Optional<TimedLock> run() {
        client.timedLocks().beginAcquisition();
        try {
            awaitOwnRelease();
            Response response = acquire();
            if (response.code().equals("held") && releaseIfPastItsDate(response)) {
                response = acquire();
            }
            if (!response.isSuccess()) {
                throw response.toException(List.of(name));
            }
            var lock = new TimedLock(client, name, response, ttlLimit);
            lock.begin(atMostNanos, sent, response.nanos("ttl"), Math.max(leftNanos(), Timing.ALLOWANCE_NANOS));
            Duration waited = lock.grant().state().endWait(startNanos);
            client.reporter().report(listener -> listener.acquired(name, waited));
            return Optional.of(lock);
        } catch (TenureException e) {
            client.reporter().report(listener -> listener.failed(name, e));
            if (e instanceof LockHeldException) {
                return Optional.empty();
            }
            throw e;
        } finally {
            client.timedLocks().endAcquisition();
        }
    }

    /** At the end of an outage, the acquire could pass the release of the previous grant. */
    private void awaitOwnRelease() {
        Optional<CompletableFuture<Void>> release;
        synchronized (client.scheduler()) {
            requireOpen();
            client.startThreads();
            release = client.timedLocks().pendingRelease(name);
        }
        release.ifPresent(it -> Futures.awaitUninterruptibly(it, leftNanos()));
    }

    private Response acquire() {
        var backoff = new Backoff();
        while (true) {
            long ttlNanos = ttlLimit.clamp(Math.min(atMostNanos, client.timing().ttlNanos()));
            Response response = acquireWith(ttlNanos);
            if (CODES_OF_ENDED_REQUESTS.contains(response.code())) {
                backoff.pause();
            } else if (!ttlLimit.learn(response, ttlNanos)) {
                return response;
            }
        }
    }

    private Response acquireWith(long ttlNanos) {
        String id = UUID.randomUUID().toString();
        var body = Map.of("name", fullName, "ttl", Json.seconds(ttlNanos), "note", client.note(), "request_id", id);
        Call call = send(new Request("/v1/acquire", body, 0, it -> it.has("lease") && it.has("ttl")));
        synchronized (client.scheduler()) {
            Optional<Response> response = call.response();
            if (response.filter(Response::isSuccess).isPresent()) {
                sent = call.sent();
                return response.get();
            }
            boolean mayHaveRun = call.isInFlight()
                    || call.mayHaveRun()
                    || response.filter(it -> it.status() == 500).isPresent();
            if (mayHaveRun) {
                Call.deliverWithin(client, Request.release(Map.of("name", fullName, "request_id", id)), ttlNanos);
            }
            requireOpen();
            Failure cause = call.lastFailure();
            return response.orElseThrow(() -> mayHaveRun
                    ? new OutcomeUnknownException(cause.getMessage(), cause.origin())
                    : cause.toUnavailable());
        }
    }

    /** Returns whether the lock may be free now. */
    private boolean releaseIfPastItsDate(Response held) {
        Optional<ReleaseDate> past = held.holders().stream()
                .flatMap(holder -> ReleaseDate.ofNote(fullName, holder.note()).stream())
                .filter(it -> !it.date().isAfter(Instant.now()))
                .findAny();
        past.ifPresent(it -> send(it.release()));
        return past.isPresent();
    }

    /** Returns when the call or the caller's time is over. */
    private Call send(Request request) {
        Call call;
        synchronized (client.scheduler()) {
            call = Call.whileNeeded(
                    client, request, () -> leftNanos() > 0 && !client.shutdown().isClosing());
        }
        call.awaitEnd(leftNanos());
        return call;
    }

    private void requireOpen() {
        if (client.shutdown().isClosing()) {
            throw new ClientClosedException();
        }
    }

    private long leftNanos() {
        return client.timing().connectNanos() - (System.nanoTime() - startNanos);
    }
}
