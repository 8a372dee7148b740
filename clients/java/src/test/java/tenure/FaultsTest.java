package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

final class FaultsTest extends Fixture {
    private static final Duration RETRY = Duration.ofMillis(300);

    @Test
    void acquireThatWasNotExecutedIsUnavailable() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        client.acquire("first");
        proxy.rule = request -> Proxy.response(503, "text/plain", "code=unavailable\n");
        assertThrows(UnavailableException.class, () -> client.tryAcquire("a"));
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
        assertEquals("closed", other.getNow(null).reason());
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
        proxy.rule = request -> Proxy.response(429, "text/plain", "code=limit\n");
        assertThrows(OutcomeUnknownException.class, grant::close);
        proxy.rule = proxy::forward;
        eventually(() -> server.isFree("a"));
    }

    @Test
    void nameThatIsStillBeingReleasedIsAwaitedInsideAnotherLock() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).connectTimeout(RETRY).build());
        client.acquire("outer");
        Grant grant = client.acquire("a");
        proxy.rule =
                request -> request.contains("/release ") && proxy.count("hold=5") == 0 ? null : proxy.forward(request);
        assertThrows(OutcomeUnknownException.class, grant::close);
        assertTrue(client.acquire("a").token() > grant.token());
    }

    @Test
    void closedIdleConnectionIsNoFailure() throws Exception {
        var proxy = own(new Proxy(server));
        var second = own(new Proxy(server));
        Grant grant = own(builder(proxy.url + "," + second.url).build()).acquire("a");
        proxy.closeConnections();
        grant.close();
        assertEquals(0, second.requests.size());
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
        assertEquals(List.of(3L, 3L), List.of(proxy.count("POST /tenure/v1/"), proxy.count("\r\nX-Team: a b\r\n")));
        assertEquals(1, proxy.connections.size());
    }

    @Test
    void pageOfAnotherServerIsRejectedWithItsStatus() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).build());
        for (int status : new int[] {200, 302, 404}) {
            proxy.rule = request -> Proxy.response(status, "text/html", "<a href=x>");
            assertEquals(
                    "http_" + status,
                    assertThrows(RejectedException.class, () -> client.acquire("a"))
                            .code());
        }
    }

    @Test
    void grantThatIsOverOnArrivalIsRequestedAgain() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = withShortTtl(proxy.url);
        var witnessLost = client.acquire("witness").lost();
        var broken = new AtomicLong();
        proxy.rule = request -> {
            String response = proxy.forward(request);
            if (request.contains("/acquire ") && broken.get() == 0) {
                broken.set(server.view("a").number("holders.0.token"));
                server.breakLock("a");
                // A client that knows of the later loss knows of both.
                server.breakLock("witness");
                eventually(witnessLost::isDone);
            }
            return response;
        };
        long token = client.acquire("a").token();
        assertEquals(broken.get() + 1, token);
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
