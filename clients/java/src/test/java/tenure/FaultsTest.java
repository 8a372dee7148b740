package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;

final class FaultsTest extends Fixture {
    private static final Duration RETRY = Duration.ofSeconds(2);

    @Test
    void acquireThatWasNotExecutedIsUnavailable() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        client.acquire("first");
        proxy.rule = request -> Proxy.problem(503, "unavailable");
        // The outcome is unknown if the limit comes during an attempt.
        eventually(() ->
                assertThrows(TenureException.class, () -> client.tryAcquire("a")) instanceof UnavailableException);
    }

    @Test
    void answerIsReportedUntilItsServerRefusesConnections() throws Exception {
        var proxy = own(new Proxy(server));
        var reserved = own(new Socket());
        reserved.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
        // More addresses than a call has time for, so that its last attempt is refused.
        String urls = proxy.url + (",http://127.0.0.1:" + reserved.getLocalPort()).repeat(9);
        Tenure client = own(builder(urls).connectTimeout(RETRY).build());
        client.holders("a");
        Supplier<String> message = () -> assertThrows(UnavailableException.class, () -> client.holders("a"))
                .getMessage();
        proxy.rule = request -> Proxy.problem(503, "unavailable");
        assertTrue(message.get().contains("status 503"));
        proxy.close();
        eventually(() -> message.get().contains("ConnectException"));
    }

    @Test
    void acquireWithStatus503OfAProxyIsUnknownAndCancelled() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        client.acquire("first");
        proxy.rule = request -> {
            String response = proxy.forward(request);
            return request.contains("/acquire ") ? Proxy.response(503, "text/html", "<html>") : response;
        };
        assertThrows(OutcomeUnknownException.class, () -> client.tryAcquire("a"));
        eventually(() -> server.isFree("a"));
    }

    @Test
    void callerThatCancelsItsFutureHidesTheLossFromNoOther() throws Exception {
        Grant grant = locks.acquire("a");
        var other = grant.lost();
        grant.lost().cancel(false);
        assertFalse(other.isDone());
        locks.close();
        assertEquals("closed", other.get().reason());
        assertEquals("closed", grant.lost().getNow(null).reason());
    }

    @Test
    void acquireThatMayHaveBeenExecutedIsUnknownAndCancelled() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        client.acquire("first");
        proxy.rule = request -> {
            String response = proxy.forward(request);
            return request.contains("/acquire ") ? null : response;
        };
        assertThrows(OutcomeUnknownException.class, () -> client.tryAcquire("a"));
        eventually(() -> server.isFree("a"));
    }

    @Test
    void unconfirmedReleaseIsUnknownAndContinues() throws Exception {
        var proxy = own(new Proxy(server));
        Grant grant = own(builder(proxy.url).connectTimeout(RETRY).build()).acquire("a");
        proxy.rule = request -> Proxy.problem(429, "limit");
        assertThrows(OutcomeUnknownException.class, grant::close);
        proxy.rule = proxy::forward;
        eventually(() -> server.isFree("a"));
    }

    @Test
    void status408OnAnIdleConnectionIsNoRejection() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).build());
        client.acquire("first");
        proxy.rule = request -> {
            proxy.rule = proxy::forward;
            return Proxy.response(408, "text/html", "");
        };
        assertTrue(client.tryAcquire("a").isPresent());
    }

    @Test
    void failingFirstAddressIsLeft() throws Exception {
        var failing = own(new Proxy(server));
        failing.rule = request -> null;
        own(builder(failing.url + " , " + server.url).build()).acquire("a").close();
        assertEquals(1, failing.requests.size());
        eventually(() -> log.text.indexOf("WARNING A request has failed") >= 0);
        assertFalse(log.text.toString().contains(Server.KEY));
    }

    @Test
    void pathAndHeadersAreSentAndAnUncontendedLockTakesTwoRequests() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule = request -> proxy.forward(request.replace("POST /tenure/", "POST /"));
        Tenure client =
                own(builder(proxy.url + "/tenure/").headers("X-Team: a b").build());
        assertEquals(0, proxy.connections.size());
        client.acquire("a").close();
        var requests = proxy.requests.stream()
                .filter(request -> !request.contains("/wait "))
                .toList();
        assertEquals(3, requests.size());
        for (String part : List.of("POST /tenure/v1/", "\r\nX-Team: a b\r\n", "\r\nUser-Agent: tenure-java/")) {
            assertTrue(requests.stream().allMatch(request -> request.contains(part)), part);
        }
    }

    @Test
    void pageOfAnotherServerIsRejectedWithItsStatus() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        for (int status : new int[] {200, 404}) {
            proxy.rule = request -> Proxy.response(status, "text/html", "<a href=x>");
            assertEquals(
                    "http_" + status,
                    assertThrows(RejectedException.class, () -> client.acquire("a"))
                            .code());
        }
    }

    @Test
    void waiterContinuesInANewSession() throws Exception {
        Grant blocker = rival.acquire("a");
        var waiter = new Job<>(() -> locks.acquire("a"));
        server.awaitQueue("a", 1);
        assertTrue(server.request("/v1/sessions/s-2/end", "reason=test").isSuccess());
        blocker.close();
        assertTrue(waiter.get().isValid());
    }
}
