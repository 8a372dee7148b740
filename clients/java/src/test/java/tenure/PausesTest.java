package tenure;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

final class PausesTest extends Fixture {
    private static final String CAUSE = "do not share their data";
    private static final String UNKNOWN_SESSION = Proxy.response(
            410, "text/plain", "code=session_ended\nstatus=410\ntype=urn:tenure:session_ended\nreason=unknown\n");
    private static final int ATTEMPTS = 9;
    /** Seven pauses take longer. */
    private static final Duration PAUSES_MIN = Duration.ofMillis(1750);

    @Test
    void sessionThatItsWaitDoesNotFindIsReplacedAfterPauses() throws Exception {
        rival.acquire("a");
        assertPauses("/wait ", UNKNOWN_SESSION, client -> client.asLock("a").lock());
        awaitLog(CAUSE);
    }

    @Test
    void sessionOfARunIsReplacedAfterPauses() throws Exception {
        assertPauses("/start ", UNKNOWN_SESSION, client -> client.once("a", LIMIT, run -> {}));
        awaitLog(CAUSE);
    }

    @Test
    void timedLockGetsNewIdsAfterPauses() throws Exception {
        assertPauses("/acquire ", Proxy.problem(410, "request_finished"), client -> client.tryAcquireTimed("a", LIMIT));
    }

    private void assertPauses(String route, String response, Consumer<Tenure> call) throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule = request -> request.contains(route) ? response : proxy.forward(request);
        Tenure client = own(builder(proxy.url).build());
        long startNanos = System.nanoTime();
        new Job<>(() -> {
            call.accept(client);
            return null;
        });
        eventually(() -> proxy.count(route) >= ATTEMPTS);
        assertTrue(System.nanoTime() - startNanos > PAUSES_MIN.toNanos());
    }
}
