package tenure;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Stands between a client and a server, and lets a test change each exchange. */
final class Proxy implements AutoCloseable {
    private static final Pattern LENGTH = Pattern.compile("(?i)content-length: (\\d+)");

    interface Rule {
        /** Returns the response, or null to close the connection. */
        String respond(String request) throws IOException, InterruptedException;
    }

    final String url;
    final Queue<String> requests = new ConcurrentLinkedQueue<>();
    final Set<Socket> connections = ConcurrentHashMap.newKeySet();
    volatile Rule rule = this::forward;
    private final ServerSocket listener = new ServerSocket(0, 256, InetAddress.getLoopbackAddress());
    private volatile int port;
    /** Each connection of the client has one to the server. */
    private final ThreadLocal<Socket> upstream = new ThreadLocal<>();

    Proxy(Server server) throws IOException {
        port = server.port;
        url = "http://127.0.0.1:" + listener.getLocalPort();
        new Fixture.Job<>(this::accept);
    }

    static String response(int status, String type, String body) {
        String head = "HTTP/1.1 %d X\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n";
        return head.formatted(status, type, body.length()) + body;
    }

    /** Each further field has the form {@code name=value}. */
    static String problem(int status, String code, String... fields) {
        String body = "code=%s\nstatus=%d\ntype=urn:tenure:%s\n".formatted(code, status, code);
        return response(status, "text/plain", Stream.of(fields).reduce(body, (lines, field) -> lines + field + "\n"));
    }

    String forward(String request) throws IOException {
        upstream.get().getOutputStream().write(request.getBytes(ISO_8859_1));
        return readMessage(upstream.get());
    }

    long count(String text) {
        return requests.stream().filter(request -> request.contains(text)).count();
    }

    void switchTo(Server other) throws IOException {
        port = other.port;
        closeConnections();
    }

    void closeConnections() throws IOException {
        for (Socket socket : connections) {
            socket.close();
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        closeConnections();
    }

    private Void accept() throws IOException {
        while (true) {
            Socket socket = listener.accept();
            connections.add(socket);
            new Fixture.Job<>(() -> serve(socket));
        }
    }

    private Void serve(Socket socket) throws IOException, InterruptedException {
        try (socket;
                var toServer = new Socket(InetAddress.getLoopbackAddress(), port)) {
            upstream.set(toServer);
            while (true) {
                String request = readMessage(socket);
                requests.add(request);
                String response = rule.respond(request);
                if (response == null) {
                    return null;
                }
                socket.getOutputStream().write(response.getBytes(ISO_8859_1));
            }
        } finally {
            connections.remove(socket);
        }
    }

    private static String readMessage(Socket socket) throws IOException {
        var input = new BufferedInputStream(socket.getInputStream());
        var head = new StringBuilder();
        while (head.indexOf("\r\n\r\n", head.length() - 4) < 0) {
            int next = input.read();
            if (next < 0) {
                throw new IOException("closed");
            }
            head.append((char) next);
        }
        Matcher length = LENGTH.matcher(head);
        return head + new String(input.readNBytes(length.find() ? Integer.parseInt(length.group(1)) : 0), ISO_8859_1);
    }
}
