package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

final class SharingTest extends Fixture {
    private static final String ENTRY = "\"name\":";

    private Proxy proxy;
    private Tenure client;
    /** Without a reference, a garbage collection causes a warning. */
    private Grant first;

    @BeforeEach
    void connect() throws Exception {
        proxy = own(new Proxy(server));
        client = own(builder(proxy.url).build());
        first = client.acquire("first");
    }

    @Test
    void onlyAFifthRequestWaits() {
        assertEquals(0, Outbox.delayNanos(3, 0));
        assertEquals(4_000_000, Outbox.delayNanos(4, 1_000_000));
        assertEquals(0, Outbox.delayNanos(9, 6_000_000));
    }

    @Test
    void tenThousandNamesShareRequests() {
        together(acquireAll(10_000).stream().map(Grant::closeAsync)).forEach(CompletableFuture::join);
        for (String route : List.of("/acquire ", "/release ")) {
            // Not the number of requests: after a stall, entries are repeated alone.
            var requests = proxy.requests.stream().filter(it -> it.contains(route));
            var sizes = requests.mapToInt(it -> it.split(ENTRY).length - 1);
            assertTrue(sizes.filter(size -> size > 1).sum() >= 10_000 - Outbox.LOCKS_MAX, route);
        }
        assertTrue(proxy.count("Tenure-Independent: true") > 0);
        assertTrue(server.isFree("lock9999"));
    }

    @Test
    void refusedAndCancelledCallersFailNoOthers() throws Exception {
        rival.acquire("lock30");
        var tooLong = names(5000).map(name -> name + "x".repeat(500));
        var huge = Stream.concat(Stream.of("lock31"), tooLong).toList();
        List<CompletableFuture<Grant>> calls;
        synchronized (client.client.scheduler()) {
            calls = names(40).map(it -> client.acquireAsync(it, Duration.ZERO)).toList();
            client.acquireAllAsync(huge, Duration.ZERO, LockOptions.exclusive());
            calls.get(29).cancel(false);
        }
        assertInstanceOf(LockHeldException.class, failureOf(calls.get(30)));
        assertEquals(38, calls.stream().filter(it -> failureOf(it) == null).count());
        assertTrue(server.isFree("lock29"));
    }

    @Test
    void sharedReleaseReportsALossOnlyToItsGrant() {
        List<Grant> grants = acquireAll(40);
        List<CompletableFuture<Void>> releases;
        synchronized (client.client.scheduler()) {
            server.breakLock("lock30");
            releases = grants.stream().map(Grant::closeAsync).toList();
        }
        assertInstanceOf(LockLostException.class, failureOf(releases.get(30)));
        assertEquals(39, releases.stream().filter(it -> failureOf(it) == null).count());
    }

    @Test
    void slowEntriesAreRepeatedAloneWithoutAMove() {
        failSharedEntries("status=504", "code=unknown", "reason=slow");
        together(acquireAll(40).stream().map(Grant::closeAsync)).forEach(CompletableFuture::join);
        assertTrue(proxy.count("/acquire ") > 41 && proxy.count("/release ") > 40);
        assertEquals("", log.text.toString());
    }

    @Test
    void callersKeepTheirOrderAtTheRateLimit() {
        failSharedEntries("status=429", "code=limit", "limit=requests_per_second");
        var names = Stream.of(1, 2, 3).flatMap(round -> names(20));
        var calls = together(names.map(name -> client.acquireAsync(name, LIMIT, LockOptions.shared())));
        long[] tokens = calls.stream().mapToLong(it -> it.join().token()).toArray();
        assertTrue(IntStream.range(0, 40).allMatch(index -> tokens[index] < tokens[index + 20]));
    }

    private void failSharedEntries(String... fields) {
        proxy.rule = request -> {
            if (!request.matches("(?s).*Tenure-Independent.*|POST /v1/sessions/\\S+/release .*")) {
                return proxy.forward(request);
            }
            String error = "type=urn:tenure:test\n" + String.join("\n", fields) + "\n";
            String results = IntStream.range(0, request.split(ENTRY).length - 1)
                    .mapToObj(index -> error.replaceAll("(?m)^", "results." + index + ".error."))
                    .collect(Collectors.joining());
            return Proxy.response(200, "text/plain", results);
        };
    }

    private List<Grant> acquireAll(int count) {
        var calls = together(names(count).map(name -> client.acquireAsync(name, LIMIT)));
        return calls.stream().map(CompletableFuture::join).toList();
    }

    /** Makes all calls before the client handles any response. */
    private <T> List<T> together(Stream<T> calls) {
        synchronized (client.client.scheduler()) {
            return calls.toList();
        }
    }

    private static Stream<String> names(int count) {
        return IntStream.range(0, count).mapToObj(number -> "lock" + number);
    }

    private static Throwable failureOf(CompletableFuture<?> call) {
        return call.handle((result, failure) -> failure).join();
    }
}
