package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A real server on a free port, and the requests of an operator. */
final class Server implements AutoCloseable {
    static final String KEY = "key-of-the-tests-of-the-java-client";

    final String url;
    final int port;
    private final Path log;
    private final Process process;

    Server(Path directory, String... flags) throws IOException, InterruptedException {
        this(directory, Files.createTempDirectory(directory, "data"), "memory", flags);
    }

    Server(Path directory, Path data, String durability, String... flags) throws IOException, InterruptedException {
        String program = Objects.requireNonNull(System.getenv("TENURE_BIN"), "TENURE_BIN must name the server");
        var command = new ArrayList<>(List.of(program, "serve", "--exit-with-stdin", "--listen=127.0.0.1:0"));
        command.addAll(List.of("--durability=" + durability, "--data=" + data));
        command.addAll(List.of(flags));
        log = Files.createTempFile(directory, "server", ".log");
        var builder = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile());
        builder.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        builder.environment().put("TENURE_API_KEY", KEY);
        builder.environment().put("TENURE_CONFIG", "/dev/null");
        process = builder.start();
        Matcher address = Pattern.compile("serving at (\\S+:(\\d+))\\s").matcher("");
        Fixture.eventually(() -> address.reset(read(log)).find() || !process.isAlive());
        assertTrue(process.isAlive(), read(log));
        url = address.group(1);
        port = Integer.parseInt(address.group(2));
    }

    Response view(String name) {
        return request(path(name), null);
    }

    boolean isFree(String name) {
        return view(name).text("holders.0.token").isEmpty();
    }

    void awaitQueue(String name, int length) throws InterruptedException {
        Fixture.eventually(() -> view(name).number("queue_length") == length);
    }

    void breakLock(String name) {
        assertTrue(request(path(name) + "/break", "any=true&reason=test").isSuccess());
    }

    boolean hasLogged(String text) {
        return read(log).contains(text);
    }

    Response request(String path, String content) {
        try {
            var connection = (HttpURLConnection) URI.create(url + path).toURL().openConnection();
            connection.setRequestProperty("Authorization", "Bearer " + KEY);
            connection.setRequestProperty("Accept", "text/plain");
            if (content != null) {
                if (content.startsWith("{")) {
                    connection.setRequestProperty("Content-Type", "application/json");
                }
                connection.setDoOutput(true);
                connection.getOutputStream().write(content.getBytes(UTF_8));
            }
            int status = connection.getResponseCode();
            try (InputStream body = status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
                return Response.parse(status, new String(body.readAllBytes(), UTF_8));
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }

    private static String path(String name) {
        return "/v1/locks/" + URLEncoder.encode(name, UTF_8).replace("+", "%20");
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
