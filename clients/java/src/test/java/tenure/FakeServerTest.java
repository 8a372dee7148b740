package tenure;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import org.junit.jupiter.api.Test;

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

    @Test
    void freeLockCannotBeBrokenOrRecalled() {
        assertThrows(IllegalStateException.class, () -> breakLock("typo"));
        assertThrows(IllegalStateException.class, () -> recall("typo", Duration.ofSeconds(1)));
    }
}
