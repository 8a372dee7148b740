package tenure;

import java.time.Duration;
import org.junit.jupiter.api.AutoClose;

final class TestServerTest extends ServerContract {
    @AutoClose
    private final TestServer server;

    TestServerTest() throws Exception {
        server = TestServer.start();
    }

    @Override
    Tenure.Builder client() {
        return server.client();
    }

    @Override
    void breakLock(String name) {
        server.breakLock(name);
    }

    @Override
    void recall(String name, Duration within) {
        server.recall(name, within);
    }
}
