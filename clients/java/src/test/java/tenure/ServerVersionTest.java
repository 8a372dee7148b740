package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

final class ServerVersionTest extends Fixture {
    private static final String TOO_OLD = "the server is too old for this client (upgrade the servers first)";
    private static final String NOT_FOUND = Proxy.problem(404, "not_found");
    private static final List<String> SIGNS_OF_AGE = List.of(
            NOT_FOUND, Proxy.problem(405, "method_not_allowed"), Proxy.problem(400, "bad_request", "reason=unknown"));
    private static final JobOptions INTERVAL = JobOptions.every(LIMIT);

    private Proxy proxy;
    private Tenure client;

    @BeforeEach
    void connect() throws Exception {
        proxy = own(new Proxy(server));
        client = own(builder(proxy.url).build());
    }

    @Test
    void sessionWithoutACursorIsRejected() {
        removeField("cursor");
        assertTooOld(client.acquireAsync("a", LIMIT));
        assertJobIsTooOld(INTERVAL);
        assertEquals(0, proxy.count("/acquire ") + proxy.count("/start "));
    }

    @Test
    void wrongPathInTheUrlIsNoSignOfAge() {
        Tenure misdirected = own(builder(proxy.url + "/wrong").build());
        var error = assertThrows(RejectedException.class, () -> misdirected.acquire("a", LIMIT));
        assertEquals("not_found", error.code());
    }

    @Test
    void planWithoutAHoldIsRejected() {
        removeField("hold");
        assertJobIsTooOld(INTERVAL);
        assertEquals(List.of(), client.holders("plan"));
        assertEquals(0, proxy.count("/v1/sessions"));
    }

    @Test
    void unknownRouteOrFieldEndsAnAcquire() {
        for (String response : SIGNS_OF_AGE) {
            answer("/acquire ", response);
            assertTooOld(client.acquireAsync("a", LIMIT));
        }
        assertEquals(0, proxy.count("/v1/acquire"));
    }

    @Test
    void unknownFieldOfAnEntryEndsItsAcquire() {
        String error = "type=urn:tenure:bad_request\ncode=bad_request\nstatus=400\nreason=unknown\n";
        answer("/acquire ", Proxy.response(200, "text/plain", error.replaceAll("(?m)^", "results.0.error.")));
        assertTooOld(client.acquireAsync("a", LIMIT));
    }

    @Test
    void unknownRouteOrFieldEndsAJob() {
        for (String route : List.of("/plan ", "/start ")) {
            for (String response : SIGNS_OF_AGE) {
                answer(route, response);
                assertJobIsTooOld(INTERVAL);
                assertJobIsTooOld(JobOptions.schedule("@daily"));
            }
        }
        assertTrue(server.isFree("a"));
    }

    @Test
    void unknownWaitEndsEachWaiterAndItsRequest() throws Exception {
        assertWaitersEnd(client, "/wait ");
    }

    @Test
    void unknownComparisonEndsEachWaiterAndItsRequest() throws Exception {
        assertWaitersEnd(withShortTtl(proxy.url), "/compare ");
    }

    @Test
    void unknownSharedReleaseIsAnErrorAndLeavesNoLock() throws Exception {
        // More than the pool can send one by one.
        List<Grant> grants = IntStream.range(0, 2 * Pool.REQUESTS_MAX)
                .mapToObj(number -> client.tryAcquire("lock" + number).orElseThrow())
                .toList();
        proxy.rule = it -> it.matches("(?s)POST /v1/sessions/\\S+/release .*") ? NOT_FOUND : proxy.forward(it);
        List<CompletableFuture<Void>> releases;
        synchronized (client.client.scheduler()) {
            releases = grants.stream().map(Grant::closeAsync).toList();
        }
        var failures = releases.stream()
                .map(ServerVersionTest::failureOf)
                .filter(Objects::nonNull)
                .toList();
        assertTrue(failures.size() > 1);
        failures.forEach(ServerVersionTest::assertTooOld);
        eventually(() -> grants.stream().allMatch(grant -> server.isFree(grant.name())));
    }

    @Test
    void unknownReleaseWithADelayIsLoggedAndTheLockEndsAfterTheDelay() throws Exception {
        answer("/release_with_delay ", NOT_FOUND);
        client.tryAcquireTimed("a", Duration.ofHours(1)).orElseThrow().closeAfter(SHORT_TTL);
        awaitLog(TOO_OLD);
        eventually(() -> server.isFree("a"));
    }

    @Test
    void missingCapabilityKeepsTheMessageOfTheServer() {
        answer("/plan ", Proxy.problem(501, "not_supported", "detail=no jobs"));
        var error = assertThrows(RejectedException.class, () -> client.once("a", INTERVAL, grant -> fail()));
        assertEquals("no jobs", error.detail());
    }

    private void assertWaitersEnd(Tenure waiting, String route) throws InterruptedException {
        own(rival.acquireAll(List.of("a", "b"), LIMIT));
        var waiters = List.of(waiting.acquireAsync("a", LIMIT), waiting.acquireAsync("b", LIMIT));
        server.awaitQueue("a", 1);
        server.awaitQueue("b", 1);
        answer(route, NOT_FOUND);
        waiters.forEach(ServerVersionTest::assertTooOld);
        server.awaitQueue("a", 0);
        server.awaitQueue("b", 0);
    }

    private void assertJobIsTooOld(JobOptions options) {
        assertTooOld(assertThrows(TenureException.class, () -> client.once("a", options, grant -> fail())));
    }

    private static void assertTooOld(CompletableFuture<?> call) {
        assertTooOld(failureOf(call));
    }

    private static void assertTooOld(Throwable failure) {
        var error = assertInstanceOf(RejectedException.class, failure);
        assertEquals("not_supported", error.code());
        assertEquals(TOO_OLD, error.detail());
    }

    private static Throwable failureOf(CompletableFuture<?> call) {
        return call.handle((result, failure) -> failure).join();
    }

    private void answer(String route, String response) {
        proxy.rule = request -> request.contains(route) ? response : proxy.forward(request);
    }

    /** Renames it, which keeps the length of the body. */
    private void removeField(String name) {
        proxy.rule =
                request -> proxy.forward(request).replace("\n" + name + "=", "\n" + "x".repeat(name.length()) + "=");
    }
}
