package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.ZoneOffset;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

final class ComparisonsTest extends Fixture {
    private static final String COMPARE = "/compare ";

    @Test
    void restoredBackupIsNoticed() throws Exception {
        Path data = directory.resolve("original");
        var original = own(new Server(directory, data, "disk"));
        var proxy = own(new Proxy(original));
        own(builder(original.url).build()).acquire("staging/busy");
        Tenure client = withShortTtl(proxy.url + "?prefix=staging/");
        Grant kept = client.acquire("kept");
        Grant released = client.acquire("released");
        Path backup = copy(data);
        Grant lost = client.acquire("lost");
        released.close();
        var waiter = client.acquireAsync("busy", LIMIT, LockOptions.exclusive());
        original.awaitQueue("staging/busy", 1);

        var restored = own(new Server(directory, backup, "disk"));
        proxy.switchTo(restored);
        // It can have the token of the lost grant.
        Grant successor = client.acquire("lost");
        assertEquals("unknown", lost.lost().get().reason());
        eventually(() -> restored.isFree("staging/released"));
        restored.awaitQueue("staging/busy", 1);
        assertTrue(kept.isValid() && successor.isValid());
        assertFalse(waiter.isDone());
        assertTrue(restored.hasLogged("writes_lost"));
    }

    @Test
    void requestsStayOpenUntilTheServerHasEndedThem() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = withShortTtl(proxy.url);
        proxy.rule = request -> {
            if (request.contains("/release ")) {
                return Proxy.problem(429, "limit");
            }
            String response = proxy.forward(request);
            return request.contains("/acquire ") && request.contains("unanswered") ? null : response;
        };
        rival.acquire("busy");
        Grant broken = client.acquire("broken");
        Grant inner = client.acquire("inner", LockOptions.exclusive().inside(broken));
        server.breakLock("broken");
        inner.lost().get();
        Grant releasedByOther = client.acquire("other");
        String lease = ((Holding) releasedByOther.state()).lease();
        assertTrue(server.request("/v1/locks/other/release", "lease=" + lease).isSuccess());
        var release = client.acquire("releasing").closeAsync();
        var cancelled = client.acquireAsync("busy", LIMIT, LockOptions.exclusive());
        var waiter = client.acquireAsync("busy", LIMIT, LockOptions.exclusive());
        server.awaitQueue("busy", 2);
        cancelled.cancel(false);
        var unanswered = client.acquireAsync("unanswered", LIMIT, LockOptions.exclusive());
        eventually(() -> !server.isFree("unanswered"));

        awaitComparisons(proxy);
        assertTrue(proxy.count("\"waits\":[\"busy\"]") > 0);
        List.of("inner", "releasing", "unanswered").forEach(name -> assertFalse(server.isFree(name), name));
        assertEquals(2, server.view("busy").number("queue_length"));
        assertTrue(releasedByOther.isValid());

        proxy.rule = proxy::forward;
        release.get();
        waiter.cancel(false);
        List.of(broken, inner, releasedByOther, unanswered.get()).forEach(Grant::closeAsync);
        proxy.requests.clear();
        eventually(() -> proxy.count("\"requests\":[]") > 0);
        assertFalse(server.hasLogged("writes_lost"));
    }

    @Test
    void runStaysOpenFromItsStartToItsFinish() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule = request -> {
            if (request.contains("/finish ") && proxy.count("/finish ") == 1) {
                awaitComparisons(proxy);
            }
            String response = proxy.forward(request);
            if (response.contains("started=true") && proxy.count(request) == 1) {
                awaitComparisons(proxy);
            }
            return response;
        };
        Grant blocker = rival.acquire("a");
        Tenure client = withShortTtl(proxy.url);
        JobOptions options = JobOptions.schedule("0 0 29 2 *", ZoneOffset.UTC).sessionTtl(SHORT_TTL);
        var start = new Job<>(() -> client.once("a", options, run -> {
            awaitComparisons(proxy);
            run.check();
        }));
        server.awaitQueue("a", 1);
        blocker.close();
        assertTrue(start.get());
        assertTrue(proxy.count("\"holds\"") > 0);
        assertFalse(server.hasLogged("writes_lost"));
    }

    @Test
    void failureIsNoOutageAndAnUnknownSessionIsReported() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule = request -> request.contains(COMPARE) ? Proxy.problem(503, "unavailable") : proxy.forward(request);
        Grant grant = withShortTtl(proxy.url).acquire("a");
        eventually(() -> proxy.count(COMPARE) >= 2);
        assertFalse(log.text.toString().contains("status 503"), log.text.toString());

        var empty = own(new Server(directory));
        proxy.rule = proxy::forward;
        proxy.switchTo(empty);
        assertEquals("session_ended", grant.lost().get().reason());
        eventually(() -> empty.hasLogged("writes_lost"));
    }

    /** The server acts on the second comparison that differs, and has answered that when the third arrives. */
    private static void awaitComparisons(Proxy proxy) throws InterruptedException {
        long enough = proxy.count(COMPARE) + 3;
        eventually(() -> proxy.count(COMPARE) >= enough);
    }

    private Path copy(Path data) throws IOException {
        Path backup = directory.resolve("backup");
        try (Stream<Path> files = Files.walk(data)) {
            for (Path file : files.toList()) {
                Files.copy(file, backup.resolve(data.relativize(file)));
            }
        }
        return backup;
    }
}
