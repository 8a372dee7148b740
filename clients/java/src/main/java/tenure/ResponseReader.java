package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;

/** Reads the HTTP/1.1 responses of one connection. */
final class ResponseReader {
    /** For all of a response, including interim responses. */
    static final int RESPONSE_BYTES_MAX = 16 << 20;

    private static final int LINE_BYTES_MAX = 64 << 10;
    private static final int HEADERS_MAX = 256;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.[01] [1-5]\\d\\d( .*)?", Pattern.DOTALL);

    /** Like {@link java.io.InputStream#read(byte[])}. */
    interface Source {
        int read(byte[] buffer) throws IOException;
    }

    private final Source source;
    private final byte[] buffer = new byte[4096];
    private int position;
    private int limit;
    private int receivedBytes;
    private boolean isReusable;

    ResponseReader(Source source) {
        this.source = source;
    }

    Response read() throws IOException {
        receivedBytes = 0;
        String statusLine;
        Map<String, String> headers;
        do {
            statusLine = readLine();
            expect(STATUS_LINE.matcher(statusLine).matches(), "the status line is invalid");
            headers = readHeaders();
        } while (statusLine.startsWith("HTTP/1.1 1"));
        int status = Integer.parseInt(statusLine, 9, 12, 10);
        isReusable = statusLine.startsWith("HTTP/1.1")
                && !headers.getOrDefault("connection", "").contains("close");
        String body = status == 204 || status == 304 ? "" : readBody(headers);
        return new Response(status, headers.getOrDefault("content-type", "").startsWith("text/plain") ? body : "");
    }

    /** Whether another request can follow the last response. */
    boolean isReusable() {
        return isReusable && position == limit;
    }

    private Map<String, String> readHeaders() throws IOException {
        Map<String, String> headers = new HashMap<>();
        for (int count = 0; ; count++) {
            String line = readLine().toLowerCase(Locale.ROOT);
            if (line.isEmpty()) {
                return headers;
            }
            int colon = line.indexOf(':');
            expect(colon > 0 && count < HEADERS_MAX, "the headers are invalid or too many");
            headers.merge(line.substring(0, colon), line.substring(colon + 1).strip(), (a, b) -> a + "," + b);
        }
    }

    private String readBody(Map<String, String> headers) throws IOException {
        var body = new ByteArrayOutputStream(256);
        if (headers.getOrDefault("transfer-encoding", "").endsWith("chunked")) {
            for (int size = readChunkSize(); size > 0; size = readChunkSize()) {
                copy(size, body);
                expect(readLine().isEmpty(), "a chunk is longer than its size");
            }
            readHeaders();
        } else if (headers.containsKey("content-length")) {
            copy(parseSize(headers.get("content-length"), 10), body);
        } else {
            isReusable = false;
            while (hasMore()) {
                copy(limit - position, body);
            }
        }
        return body.toString(UTF_8);
    }

    private int readChunkSize() throws IOException {
        return parseSize(readLine().split(";", 2)[0].strip(), 16);
    }

    private String readLine() throws IOException {
        var line = new StringBuilder(64);
        for (requireMore(); buffer[position] != '\n'; requireMore()) {
            expect(line.length() < LINE_BYTES_MAX, "a line is too long");
            line.append((char) (buffer[position++] & 0xff));
        }
        position++;
        return line.toString().stripTrailing();
    }

    private void copy(int bytes, ByteArrayOutputStream target) throws IOException {
        for (int left = bytes; left > 0; ) {
            requireMore();
            int count = Math.min(left, limit - position);
            target.write(buffer, position, count);
            position += count;
            left -= count;
        }
    }

    private void requireMore() throws IOException {
        if (!hasMore()) {
            throw new EOFException("the server has closed the connection");
        }
    }

    private boolean hasMore() throws IOException {
        if (position == limit) {
            limit = Math.max(source.read(buffer), 0);
            position = 0;
            receivedBytes += limit;
            expect(receivedBytes <= RESPONSE_BYTES_MAX, "it is larger than 16 MiB");
        }
        return position < limit;
    }

    private static int parseSize(String digits, int radix) throws ProtocolException {
        try {
            int size = Integer.parseUnsignedInt(digits, radix);
            expect(size >= 0 && size <= RESPONSE_BYTES_MAX, "it is larger than 16 MiB");
            return size;
        } catch (NumberFormatException e) {
            throw new ProtocolException("bad HTTP response: a length is invalid");
        }
    }

    private static void expect(boolean condition, String problem) throws ProtocolException {
        if (!condition) {
            throw new ProtocolException("bad HTTP response: " + problem);
        }
    }
}
