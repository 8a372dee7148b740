package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import tenure.Tenure;
import tenure.TestServer;

/** Gives each test a server and a client. */
abstract class Fixture {
    static final Duration LIMIT = Duration.ofMinutes(2);

    TestServer server;
    Tenure locks;

    static void eventually(Callable<Boolean> condition) throws Exception {
        long start = System.nanoTime();
        while (!condition.call()) {
            assertTrue(System.nanoTime() - start < LIMIT.toNanos(), "the condition never became true");
            Thread.sleep(100);
        }
    }

    @BeforeEach
    void start() throws Exception {
        server = TestServer.start();
        locks = server.client().sessionTtl(LIMIT).connectTimeout(LIMIT).build();
    }

    @AfterEach
    void stop() throws Exception {
        locks.close();
        server.close();
    }

    boolean isHeld(String name) {
        return !locks.holders(name).isEmpty();
    }
}
