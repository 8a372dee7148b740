package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.SocketException;
import java.net.http.HttpRequest;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;

/**
 * HTTPS to one given IP address of a name. {@code java.net.http} cannot do that, but {@link HttpsURLConnection} takes its
 * sockets from a factory. The name still counts for the certificate, SNI and the header {@code Host}.
 */
final class PinnedHttps extends SSLSocketFactory {
    private final InetAddress ip;
    private final SSLSocketFactory tls;
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    /** These get no new socket: the JDK would repeat their request, and hide that it may have been executed. */
    private final Set<Thread> senders = ConcurrentHashMap.newKeySet();

    PinnedHttps(InetAddress ip, SSLSocketFactory tls) {
        this.ip = ip;
        this.tls = tls;
    }

    /** An interruption does not end a read, so it has the time limit of the attempt. */
    Connections.Reply send(HttpRequest head, Request request) throws IOException, InterruptedException {
        var http = (HttpsURLConnection) head.uri().toURL().openConnection(Proxy.NO_PROXY);
        http.setSSLSocketFactory(this);
        http.setInstanceFollowRedirects(false);
        http.setUseCaches(false);
        http.setConnectTimeout((int) Transport.CONNECT_TIME_MAX.toMillis());
        http.setReadTimeout((int) TimeUnit.NANOSECONDS.toMillis(request.holdNanos() + Servers.RESPONSE_NANOS_MAX));
        http.setDoOutput(request.body() != null);
        head.headers().map().forEach((name, values) -> values.forEach(value -> http.addRequestProperty(name, value)));
        try {
            http.connect();
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            senders.add(Thread.currentThread());
            if (request.body() != null) {
                http.getOutputStream().write(Json.write(request.body()).getBytes(UTF_8));
            }
            return read(http);
        } catch (IOException | InterruptedException e) {
            http.disconnect();
            throw e;
        } finally {
            senders.remove(Thread.currentThread());
        }
    }

    void close() {
        for (Socket socket : sockets) {
            try {
                socket.close();
            } catch (IOException ignored) {
                // No request uses it.
            }
        }
    }

    /** Returns a plain socket, which the JDK connects and then passes back for TLS. */
    @Override
    public Socket createSocket() throws IOException {
        if (senders.contains(Thread.currentThread())) {
            throw new SocketException("the connection was closed without a response");
        }
        Socket socket = new Socket(Proxy.NO_PROXY) {
            @Override
            public void connect(SocketAddress named, int timeoutMillis) throws IOException {
                super.connect(new InetSocketAddress(ip, ((InetSocketAddress) named).getPort()), timeoutMillis);
            }
        };
        sockets.removeIf(Socket::isClosed);
        sockets.add(socket);
        return socket;
    }

    /** Verifies the name in the handshake, where the application's default {@code HostnameVerifier} has no effect. */
    @Override
    public Socket createSocket(Socket plain, String host, int port, boolean autoClose) throws IOException {
        var socket = (SSLSocket) tls.createSocket(plain, host, port, autoClose);
        SSLParameters parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        socket.setSSLParameters(parameters);
        return socket;
    }

    @Override
    public Socket createSocket(String host, int port) throws IOException {
        throw otherAddress();
    }

    @Override
    public Socket createSocket(String host, int port, InetAddress localHost, int localPort) throws IOException {
        throw otherAddress();
    }

    @Override
    public Socket createSocket(InetAddress host, int port) throws IOException {
        throw otherAddress();
    }

    @Override
    public Socket createSocket(InetAddress host, int port, InetAddress localHost, int localPort) throws IOException {
        throw otherAddress();
    }

    @Override
    public String[] getDefaultCipherSuites() {
        return tls.getDefaultCipherSuites();
    }

    @Override
    public String[] getSupportedCipherSuites() {
        return tls.getSupportedCipherSuites();
    }

    private static Connections.Reply read(HttpsURLConnection http) throws IOException {
        int status = http.getResponseCode();
        try (InputStream input = status < 400 ? http.getInputStream() : http.getErrorStream()) {
            byte[] body = input == null ? new byte[0] : input.readNBytes(BoundedBody.BYTES_MAX + 1);
            if (body.length > BoundedBody.BYTES_MAX || body.length < http.getContentLengthLong()) {
                throw new IOException("the response with status " + status + " is incomplete or too long");
            }
            return new Connections.Reply(
                    status, new String(body, UTF_8), Optional.ofNullable(http.getHeaderField("Location")));
        }
    }

    private SocketException otherAddress() {
        return new SocketException("this socket factory can connect only to the Tenure server at " + ip);
    }
}
