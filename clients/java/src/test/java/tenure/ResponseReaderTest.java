package tenure;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.ProtocolException;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

final class ResponseReaderTest {
    private static final String HEAD = "HTTP/1.1 200 OK\r\nCONTENT-type: Text/Plain; charset=utf-8\r\n";
    private static final List<String> REUSABLE = List.of(
            HEAD + "Content-Length:  8\r\n\r\ntoken=7\n",
            HEAD + "Transfer-Encoding: Chunked\r\n\r\n3;a=b\r\ntok\r\n05\r\nen=7\n\r\n0\r\nTrailer: x\r\n\r\n",
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103\r\nLink: x\r\n\r\n" + HEAD
                    + "content-length: 8\r\n\r\ntoken=7\n");
    private static final List<String> FINAL = List.of(
            HEAD + "\r\ntoken=7\n",
            HEAD + "Connection: Close\r\nContent-Length: 8\r\n\r\ntoken=7\n",
            HEAD.replace("1.1", "1.0") + "Content-Length: 8\r\n\r\ntoken=7\n");

    @Test
    void allFramingsAreReadInPiecesOfAnySize() throws Exception {
        for (int piece : new int[] {1, 2, 7, 4096}) {
            for (List<String> messages : List.of(REUSABLE, FINAL)) {
                for (String message : messages) {
                    ResponseReader reader = reader(message, piece);
                    assertEquals(7, reader.read().number("token"), message);
                    assertEquals(messages.equals(REUSABLE), reader.isReusable(), message);
                }
            }
        }
    }

    @Test
    void truncatedResponseIsAFailure() throws Exception {
        for (String message : REUSABLE) {
            for (int length = 0; length < message.length(); length++) {
                assertThrows(IOException.class, reader(message.substring(0, length), 4096)::read);
            }
        }
    }

    @Test
    void surplusBytesEndTheConnection() throws Exception {
        ResponseReader reader = reader(REUSABLE.get(0) + "HTTP", 4096);
        reader.read();
        assertFalse(reader.isReusable());
    }

    @Test
    void sizesAreBounded() throws Exception {
        for (String message : List.of(
                HEAD + "X: " + "x".repeat(70_000),
                HEAD + "X: x\r\n".repeat(300),
                HEAD + "Content-Length: 4000000000\r\n\r\n",
                HEAD + "Content-Length: -1\r\n\r\n",
                HEAD + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
                HEAD + "Transfer-Encoding: chunked\r\n\r\n7fffffff\r\n",
                HEAD + "\r\n" + "x".repeat(ResponseReader.RESPONSE_BYTES_MAX))) {
            assertThrows(ProtocolException.class, reader(message, 4096)::read);
        }
    }

    @Test
    void damagedResponsesCauseOnlyDeclaredFailures() throws Exception {
        long seed = Long.getLong("seed", 1);
        var random = new Random(seed);
        for (int round = 0; round < 20_000; round++) {
            var message = new StringBuilder((random.nextBoolean() ? REUSABLE : FINAL).get(random.nextInt(3)));
            for (int change = random.nextInt(4); change >= 0; change--) {
                int position = random.nextInt(message.length());
                char other =
                        random.nextBoolean() ? (char) random.nextInt(256) : "\r\n:;-0f =".charAt(random.nextInt(9));
                message.replace(position, position + random.nextInt(3), String.valueOf(other));
            }
            try {
                reader(message.toString(), 1 + random.nextInt(64)).read().toException();
            } catch (IOException expected) {
                // The request is repeated on another connection.
            } catch (RuntimeException e) {
                throw new AssertionError("seed " + seed + ": " + message, e);
            }
        }
    }

    private static ResponseReader reader(String message, int piece) {
        var input = new ByteArrayInputStream(message.getBytes(ISO_8859_1));
        return new ResponseReader(buffer -> input.read(buffer, 0, piece));
    }
}
