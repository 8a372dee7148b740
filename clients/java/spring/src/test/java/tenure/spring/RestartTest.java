package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tenure.Tenure;

final class RestartTest {
    private static final String KEY = "key-of-the-tests-of-the-java-client";

    @TempDir
    Path directory;

    private Process server;

    @AfterEach
    void kill() {
        server.destroyForcibly().onExit().join();
    }

    @Test
    void timeWithoutAServerCountsForAtLeastForAfterTheHolderHasExited() throws Exception {
        Instant date;
        try (Tenure first = start()) {
            lock(first, "running", Duration.ZERO).orElseThrow();
            lock(first, "early", Duration.ofHours(1)).orElseThrow().unlock();
            lock(first, "due", Duration.ofSeconds(3)).orElseThrow().unlock();
            date = Instant.now().plusSeconds(3);
        }
        kill();
        Fixture.eventually(() -> Instant.now().isAfter(date));
        try (Tenure second = start()) {
            lock(second, "due", Duration.ZERO).orElseThrow().unlock();
            assertTrue(lock(second, "early", Duration.ZERO).isEmpty());
            assertTrue(lock(second, "running", Duration.ZERO).isEmpty());
        }
    }

    private static Optional<SimpleLock> lock(Tenure client, String name, Duration atLeast) {
        return new TenureLockProvider(client)
                .lock(new LockConfiguration(Instant.now(), name, Duration.ofHours(1), atLeast));
    }

    /** On a new port, so that the previous client cannot reach it. */
    private Tenure start() throws IOException {
        var command = new ProcessBuilder(
                System.getenv("TENURE_BIN"),
                "serve",
                "--exit-with-stdin",
                "--listen=127.0.0.1:0",
                "--data=" + directory.resolve("data"));
        command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        command.environment().putAll(Map.of("TENURE_API_KEY", KEY, "TENURE_CONFIG", "/dev/null"));
        server = command.redirectErrorStream(true).start();
        String line = server.inputReader()
                .lines()
                .filter(it -> it.contains("serving at "))
                .findFirst()
                .orElseThrow();
        return Tenure.builder()
                .url(line.replaceAll(".*serving at (\\S+).*", "$1"))
                .apiKey(KEY)
                .sessionTtl(Fixture.LIMIT)
                .connectTimeout(Fixture.LIMIT)
                .closeTimeout(Duration.ZERO)
                .build();
    }
}
