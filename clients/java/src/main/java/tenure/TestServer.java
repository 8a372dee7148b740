package tenure;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** A real server for tests, on a free port of this machine. It ends with the JVM at the latest. */
public final class TestServer implements AutoCloseable {
    private static final Pattern ADDRESS = Pattern.compile("serving at (\\S+)\\s");
    private static final long START_NANOS_MAX = TimeUnit.MINUTES.toNanos(1);
    private static final long POLL_MILLIS = 10;

    private final String apiKey = UUID.randomUUID().toString();
    private final Path directory = Files.createTempDirectory("tenure");
    private final Process process;
    private final String url;

    private TestServer(String program) throws IOException, InterruptedException {
        Path log = directory.resolve("log");
        var command = new ProcessBuilder(
                program,
                "serve",
                "--exit-with-stdin",
                "--listen=127.0.0.1:0",
                "--durability=memory",
                "--data=" + directory.resolve("data"));
        command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        command.environment().putAll(Map.of("TENURE_API_KEY", apiKey, "TENURE_CONFIG", "/dev/null"));
        try {
            process = command.redirectErrorStream(true)
                    .redirectOutput(log.toFile())
                    .start();
            url = awaitAddress(log);
        } catch (IOException | InterruptedException e) {
            close();
            throw e;
        }
    }

    /** Starts the program that {@code TENURE_BIN} names, or else {@code tenure} from the {@code PATH}. */
    public static TestServer start() throws IOException, InterruptedException {
        return new TestServer(System.getenv().getOrDefault("TENURE_BIN", "tenure"));
    }

    /** Returns its address. */
    public String url() {
        return url;
    }

    /** Returns a key with all rights. */
    public String apiKey() {
        return apiKey;
    }

    /** Returns a builder for a client of this server, which ignores the environment. */
    public Tenure.Builder client() {
        return new Tenure.Builder(Map.of()).url(url).apiKey(apiKey);
    }

    /** Takes a lock from its holders. They learn of it a moment later, with the reason {@code broken}. */
    public void breakLock(String name) {
        operate(Request.pathOfLock(name) + "/break", Map.of("any", true, "reason", "test"));
    }

    /** Asks the holders of a lock to release it. */
    public void recall(String name, Duration within) {
        var body = Map.of("within", Json.seconds(Arguments.nanos(within, "within")), "reason", "test");
        operate(Request.pathOfLock(name) + "/recall", body);
    }

    /** Kills the server and deletes its files. To clients that are still open, this is an outage. */
    @Override
    public void close() throws IOException {
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
        if (Files.exists(directory)) {
            try (Stream<Path> files = Files.walk(directory)) {
                for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
                    Files.delete(file);
                }
            }
        }
    }

    private String awaitAddress(Path log) throws IOException, InterruptedException {
        long startNanos = System.nanoTime();
        while (process.isAlive() && System.nanoTime() - startNanos < START_NANOS_MAX) {
            Matcher address = ADDRESS.matcher(Files.readString(log));
            if (address.find()) {
                return address.group(1);
            }
            Thread.sleep(POLL_MILLIS);
        }
        throw new IOException("the test server has not started. Its output: " + Files.readString(log));
    }

    private void operate(String path, Map<String, ?> body) {
        try (Tenure operator = client().build()) {
            var request = new Request(path, body, 0, response -> true);
            Response response = Call.await(
                    operator.client, request, operator.client.timing().connectNanos());
            if (!response.isSuccess()) {
                throw response.toException(List.of());
            }
        }
    }
}
