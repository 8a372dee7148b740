package tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.channels.SocketChannel;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;

/** One connection, used on the caller's thread. It is a channel because an interruption ends I/O on a channel. */
final class Connection {
    private final SocketChannel channel = SocketChannel.open();
    private final ResponseReader reader = new ResponseReader(this::read);
    private Socket socket = channel.socket();
    private long deadlineNanos;

    Connection() throws IOException {}

    void connect(Address address, InetAddress ip, SSLContext tls, long deadlineNanos) throws IOException {
        this.deadlineNanos = deadlineNanos;
        socket.setTcpNoDelay(true);
        socket.connect(new InetSocketAddress(ip, address.port()), millisLeft());
        if (address.isTls()) {
            var secure = (SSLSocket) tls.getSocketFactory().createSocket(socket, address.host(), address.port(), true);
            SSLParameters parameters = secure.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
            secure.setSSLParameters(parameters);
            secure.setSoTimeout(millisLeft());
            secure.startHandshake();
            socket = secure;
        }
    }

    /** The write has no timeout: a request fits into the empty buffer of the socket. */
    Response exchange(byte[] request, long deadlineNanos) throws IOException {
        this.deadlineNanos = deadlineNanos;
        socket.getOutputStream().write(request);
        return reader.read();
    }

    boolean isReusable() {
        return reader.isReusable();
    }

    /** Safe on any thread. It omits the closing message of TLS, for which it might have to wait. */
    void close() {
        try {
            channel.close();
        } catch (IOException ignored) {
            // The descriptor is released in any case.
        }
    }

    private int read(byte[] buffer) throws IOException {
        socket.setSoTimeout(millisLeft());
        return socket.getInputStream().read(buffer);
    }

    private int millisLeft() throws SocketTimeoutException {
        long millis = TimeUnit.NANOSECONDS.toMillis(deadlineNanos - System.nanoTime());
        if (millis <= 0) {
            throw new SocketTimeoutException("no response in time");
        }
        return (int) millis;
    }
}
