package tenure.spring;

import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import tenure.Tenure;
import tenure.TestServer;

/** Gives each test a server and a client. */
abstract class Fixture {
    static final Duration LIMIT = Duration.ofMinutes(2);

    TestServer server;
    Tenure locks;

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
