package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

final class TimedLocksTest extends Fixture {
    private static final Duration HOUR = Duration.ofHours(1);

    private Proxy proxy;
    private Tenure client;

    @BeforeEach
    void connect() throws Exception {
        proxy = own(new Proxy(server));
        client = own(builder(proxy.url).connectTimeout(Duration.ofSeconds(5)).build());
    }

    @Test
    void grantHasTheTokenAndTheNoticesOfShutdownAndTime() throws Exception {
        TimedLock lock = client.tryAcquireTimed("a", HOUR).orElseThrow();
        assertEquals(server.view("a").number("holders.0.token"), lock.token());
        client.requestStop();
        assertEquals("closed", lock.grant().stopRequested().get().reason());
        assertTrue(lock.grant().isValid());
        lock.grant().extend(Duration.ofMillis(1));
        assertEquals("at_most", lock.grant().lost().get().reason());
    }

    @Test
    void grantIsLostAtTheEndOfItsConfirmedTime() throws Exception {
        TimedLock lock = client.tryAcquireTimed("a", SHORT_TTL).orElseThrow();
        proxy.rule = request -> null;
        new Job<>(() -> lock.extend(HOUR));
        assertEquals("unreachable", lock.grant().lost().get().reason());
    }

    @Test
    void closeOfTheGrantReleasesAndReportsALoss() {
        client.tryAcquireTimed("a", HOUR).orElseThrow().grant().close();
        Grant grant = client.tryAcquireTimed("a", HOUR).orElseThrow().grant();
        server.breakLock("a");
        assertThrows(LockLostException.class, grant::close);
    }

    @Test
    void lockOutlastsTheSessionOfAProgramThatIsCutOff() throws Exception {
        Tenure brief = withShortTtl(proxy.url);
        brief.tryAcquireTimed("a", HOUR).orElseThrow();
        brief.acquire("in-session");
        proxy.close();
        rival.acquire("in-session").close();
        assertTrue(rival.tryAcquireTimed("a", HOUR).isEmpty());
        assertTrue(secondsLeft() > 3000);
    }

    @Test
    void acquireWithoutAResponseHasOnlyTheTtlOfASessionAndIsCancelled() throws Exception {
        loseResponsesFrom("/acquire ");
        assertThrows(OutcomeUnknownException.class, () -> client.tryAcquireTimed("a", HOUR));
        assertTrue(secondsLeft() > 0 && secondsLeft() <= 600);
        proxy.rule = proxy::forward;
        eventually(() -> server.isFree("a"));
    }

    @Test
    void lockWhoseTimeIsNotConfirmedIsReleased() throws Exception {
        loseResponsesFrom("/renew ");
        assertThrows(OutcomeUnknownException.class, () -> client.tryAcquireTimed("a", HOUR));
        proxy.rule = proxy::forward;
        eventually(() -> server.isFree("a"));
    }

    @Test
    void releaseInAnOutageIsSentBeforeTheNextAcquire() {
        TimedLock lock = client.tryAcquireTimed("a", HOUR).orElseThrow();
        proxy.rule = request -> null;
        assertThrows(OutcomeUnknownException.class, () -> lock.extend(HOUR));
        lock.close();
        proxy.rule = proxy::forward;
        assertTrue(client.tryAcquireTimed("a", HOUR).isPresent());
    }

    @Test
    void handOverWithoutAResponseStillEndsByARelease() throws Exception {
        TimedLock lock = client.tryAcquireTimed("a", HOUR).orElseThrow();
        proxy.rule = request -> {
            if (!request.contains("/hand_over ")) {
                return refuseDelay(request);
            }
            // A TTL that does not pass, as in an outage.
            proxy.forward(request.replaceAll("(\"ttl\":\\d)\\.", "$19"));
            return null;
        };
        lock.closeAfter(Duration.ofSeconds(2));
        eventually(() -> server.isFree("a"));
    }

    @Test
    void delayOutlastsItsProgramAlthoughEachRequestIsRepeated() throws Exception {
        proxy.rule = request -> {
            String response = proxy.forward(request);
            return proxy.count(request) == 1 ? null : response;
        };
        Tenure patient = own(builder(proxy.url).build());
        patient.tryAcquireTimed("a", HOUR).orElseThrow().closeAfter(Duration.ofMinutes(5));
        assertTrue(patient.close(LIMIT));
        proxy.close();
        assertTrue(server.isFree("a") && server.view("a").number("opens_in") <= 300);
        assertTrue(rival.tryAcquireTimed("a", HOUR).isEmpty());
        assertTrue(rival.tryAcquire("a").isEmpty());
    }

    @Test
    void refusedDelayKeepsTheLockHeldAlthoughEachRequestIsRepeated() {
        proxy.rule = request -> {
            String response = refuseDelay(request);
            return proxy.count(request) == 1 && !request.contains("/release_with_delay ") ? null : response;
        };
        Tenure patient = own(builder(proxy.url).build());
        patient.tryAcquireTimed("a", HOUR).orElseThrow().closeAfter(Duration.ofMinutes(5));
        assertTrue(patient.close(LIMIT));
        assertTrue(secondsLeft() > 0 && secondsLeft() <= 301);
        assertTrue(
                ReleaseDate.ofNote("a", server.view("a").text("holders.0.note")).isPresent());
        assertTrue(rival.tryAcquireTimed("a", HOUR).isEmpty());
    }

    @Test
    void lockThatIsHeldPastItsDateIsReleasedByTheNextCaller() {
        var date = new ReleaseDate("a", Instant.EPOCH);
        var body = Map.of("name", "a", "ttl", 3600, "note", date.appendTo("x"), "request_id", date.requestId());
        assertTrue(server.request("/v1/acquire", Json.write(body)).isSuccess());
        assertTrue(rival.tryAcquireTimed("a", HOUR).isPresent());
    }

    @Test
    void outageBeforeTheReleaseCountsForTheDelay() throws Exception {
        TimedLock lock = client.tryAcquireTimed("a", HOUR).orElseThrow();
        proxy.rule = request -> null;
        // It returns after the connect timeout of 5 s.
        lock.closeAfter(HOUR);
        proxy.rule = proxy::forward;
        eventually(() -> server.isFree("a"));
        long seconds = server.view("a").number("opens_in");
        assertTrue(seconds > 3000 && seconds <= 3597);
    }

    @Test
    void delayUsesNoQuota() {
        Tenure limited = withKey(server.url, "held", 1);
        limited.tryAcquireTimed("a", HOUR).orElseThrow().closeAfter(HOUR);
        assertTrue(limited.tryAcquireTimed("b", HOUR).isPresent());
    }

    @Test
    void longDelayBeginsWhenTheKeyAllowsItsRest() throws Exception {
        withKey(server.url, "max_ttl", 3598)
                .tryAcquireTimed("a", HOUR)
                .orElseThrow()
                .closeAfter(HOUR);
        eventually(() -> server.isFree("a"));
        assertTrue(server.view("a").number("opens_in") > 3000);
    }

    @Test
    void closeOfTheClientReleasesAGrantThatIsOnItsWay() throws Exception {
        var isClosing = new CountDownLatch(1);
        proxy.rule = request -> {
            String response = proxy.forward(request);
            isClosing.await();
            return response;
        };
        Tenure patient = own(builder(proxy.url).build());
        var acquire = new Job<>(() -> patient.tryAcquireTimed("a", HOUR));
        eventually(() -> !server.isFree("a"));
        var closing = new Job<>(() -> patient.close(LIMIT) && server.isFree("a"));
        eventually(() -> closing.isDone() || closing.thread.getState() == Thread.State.TIMED_WAITING);
        isClosing.countDown();
        assertTrue(closing.get());
        acquire.failure(ClientClosedException.class);
    }

    @Test
    void locksAndDelaysOfSessionsExcludeIt() throws Exception {
        Grant earlier = rival.acquire("a", LockOptions.exclusive().atLeast(HOUR));
        assertTrue(locks.tryAcquireTimed("a", HOUR).isEmpty());
        earlier.close();
        assertTrue(locks.tryAcquireTimed("a", HOUR).isEmpty());
    }

    @Test
    void lockIsRenewedIfTheKeyLimitsItsTtl() throws Exception {
        TimedLock lock =
                withKey(server.url, "max_ttl", 4).tryAcquireTimed("a", HOUR).orElseThrow();
        awaitLog("within 4 s if this program is cut off");
        eventually(() -> server.view("a").number("holders.0.held_for") >= 5);
        lock.closeAfter(HOUR);
        eventually(() -> server.view("a").number("history.0.ended_ago") >= 5);
        assertFalse(server.isFree("a"));
    }

    @Test
    void brokenLockCannotBeExtendedAndItsCloseLeavesTheNextAlone() throws Exception {
        TimedLock first = locks.tryAcquireTimed("a", HOUR).orElseThrow();
        server.breakLock("a");
        TimedLock second = locks.tryAcquireTimed("a", HOUR).orElseThrow();
        assertFalse(first.extend(HOUR));
        awaitLog("broken");
        server.breakLock("a");
        rival.withLock("a", LIMIT, grant -> second.closeAfter(HOUR));
        assertTrue(locks.close(LIMIT));
    }

    @Test
    void closeOfTheClientWaitsForTheWork() throws Exception {
        TimedLock lock = locks.tryAcquireTimed("a", HOUR).orElseThrow();
        var closing = new Job<>(() -> locks.close(LIMIT));
        eventually(() -> closing.thread.getState() == Thread.State.TIMED_WAITING);
        assertThrows(ClientClosedException.class, () -> locks.tryAcquireTimed("b", HOUR));
        lock.close();
        assertTrue(closing.get());
    }

    @Test
    void releaseDateKeepsTheFormsThatOtherVersionsRead() {
        var date = new ReleaseDate("a", Instant.EPOCH);
        assertEquals(Optional.of(date), ReleaseDate.ofNote("a", "x: done, held until 1970-01-01T00:00:00Z"));
        assertEquals(Optional.empty(), ReleaseDate.ofNote("a", "x: done, held until noon"));
        assertEquals("until-9d6a9958-9481-3c43-b434-46227d8784e9", date.requestId());
    }

    private Tenure withKey(String url, String limit, int value) {
        var body = Map.of("name", "limited", "roles", List.of("lock"), limit, value);
        return own(builder(url)
                .apiKey(server.request("/v1/keys", Json.write(body)).text("key"))
                .build());
    }

    /** As the server does if the delay exceeds the key's {@code max_ttl}, but without the limit on the TTL. */
    private String refuseDelay(String request) throws IOException {
        return request.contains("/release_with_delay ")
                ? Proxy.problem(400, "bad_request", "limit=delay_ms", "max=100")
                : proxy.forward(request);
    }

    /** Requests with this text are executed, but from the first one on the client gets no responses. */
    private void loseResponsesFrom(String text) {
        proxy.rule = request -> {
            if (request.contains(text)) {
                proxy.forward(request);
            }
            return proxy.count(text) == 0 ? proxy.forward(request) : null;
        };
    }

    private long secondsLeft() {
        return server.view("a").number("holders.0.expires_in");
    }
}
