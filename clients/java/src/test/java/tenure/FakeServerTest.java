package tenure;

import java.time.Duration;

final class FakeServerTest extends ServerContract {
    private final FakeServer server = new FakeServer();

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
