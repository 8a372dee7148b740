package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.text.MessageFormat;
import java.time.Duration;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.ResourceBundle;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.io.TempDir;

/** Gives each test a server and two clients. */
abstract class Fixture {
    static final Duration LIMIT = Duration.ofSeconds(120);
    /** For tests that wait for a keep-alive or an expiry. */
    static final Duration SHORT_TTL = Duration.ofSeconds(3);

    /** Work on a thread of its own. */
    static final class Job<T> extends FutureTask<T> {
        final Thread thread = new Thread(this);

        Job(Callable<T> work) {
            super(work);
            thread.setDaemon(true);
            thread.start();
        }

        <E extends Throwable> E failure(Class<E> type) {
            return assertInstanceOf(
                    type, assertThrows(ExecutionException.class, this::get).getCause());
        }
    }

    /** Keeps the messages of all clients of a test. */
    static final class Log implements System.Logger {
        final StringBuffer text = new StringBuffer();

        @Override
        public String getName() {
            return "test";
        }

        @Override
        public boolean isLoggable(Level level) {
            return true;
        }

        @Override
        public void log(Level level, ResourceBundle bundle, String message, Throwable thrown) {
            text.append(level + " " + message + " " + thrown + "\n");
        }

        @Override
        public void log(Level level, ResourceBundle bundle, String format, Object... values) {
            text.append(level + " " + (values == null ? format : MessageFormat.format(format, values)) + "\n");
        }
    }

    @TempDir
    Path directory;

    Server server;
    Tenure locks;
    Tenure rival;
    final Log log = new Log();
    private final Deque<AutoCloseable> resources = new ConcurrentLinkedDeque<>();

    static void eventually(BooleanSupplier condition) throws InterruptedException {
        long start = System.nanoTime();
        while (!condition.getAsBoolean()) {
            Duration elapsed = Duration.ofNanos(System.nanoTime() - start);
            assertTrue(elapsed.compareTo(LIMIT) < 0, "the condition never became true");
            // Ever more slowly, because the view of a long queue keeps the server from filling it.
            Thread.sleep(5 + elapsed.toMillis() / 20);
        }
    }

    @BeforeEach
    void start() throws IOException, InterruptedException {
        server = own(new Server(directory));
        locks = own(builder(server.url).build());
        rival = own(builder(server.url).build());
    }

    @AfterEach
    void stop() throws Exception {
        for (AutoCloseable resource : resources) {
            resource.close();
        }
    }

    Tenure.Builder builder(String url) {
        var environment = Map.of("TENURE_URL", url, "TENURE_API_KEY", Server.KEY);
        return new Tenure.Builder(environment)
                .sessionTtl(LIMIT.multipliedBy(5))
                .connectTimeout(LIMIT)
                .closeTimeout(Duration.ZERO)
                .logger(log);
    }

    Tenure withShortTtl(String url) {
        return own(builder(url).sessionTtl(SHORT_TTL).grace(Duration.ZERO).build());
    }

    void awaitLog(String text) throws InterruptedException {
        eventually(() -> log.text.indexOf(text) >= 0);
    }

    /** Runs a class of the tests in a JVM of its own, and returns its output. */
    String runProgram(Class<?> program, String url, String... flags) throws IOException, InterruptedException {
        var command = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString());
        command.command().addAll(List.of(flags));
        command.command()
                .addAll(List.of(
                        "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), program.getName()));
        command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        command.environment().putAll(Map.of("TENURE_URL", url, "TENURE_API_KEY", Server.KEY));
        Path errors = Files.createTempFile(directory, "program", ".log");
        Process process = command.redirectError(errors.toFile()).start();
        own(process::destroyForcibly);
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        assertEquals(0, process.waitFor(), Files.readString(errors));
        return output;
    }

    /** Closes the resource after the test. */
    <T extends AutoCloseable> T own(T resource) {
        resources.addFirst(resource);
        return resource;
    }
}
