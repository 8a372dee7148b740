package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLHandshakeException;
import org.junit.jupiter.api.Test;

final class TlsTest extends Fixture {
    private static final String NEW_KEY =
            "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=NAME -keyout NAME.key";

    @Test
    void serverIsTrustedByTheCaFileAndOnlyUnderItsName() throws Exception {
        Server secure = startSecure();
        String url = "https://127.0.0.1:" + secure.port;
        own(builder(url).ca(file("server.crt")).build()).acquire("a").close();
        assertRefused(builder(url), "certification path");
        assertRefused(builder("https://localhost:" + secure.port).ca(file("server.crt")), "localhost");
    }

    @Test
    void caForbidsPlainHttpExceptOnLoopback() throws Exception {
        var ofVariable = new Tenure.Builder(Map.of("TENURE_CA", "ca.crt", "TENURE_URL", "https://a,HTTP://B/path"));
        assertEquals(
                "http://b:80 is not encrypted, although a certificate authority is configured for it"
                        + " (check TENURE_CA, or ca in client.toml): use https://",
                assertThrows(IllegalArgumentException.class, ofVariable::build).getMessage());
        Tenure.Builder ofCaller = builder("http://[::2]:7420").ca(file("ca.crt"));
        assertTrue(assertThrows(IllegalArgumentException.class, ofCaller::build)
                .getMessage()
                .startsWith("http://[::2]:7420 is not encrypted"));
        own(ofCaller.url(server.url).build()).acquire("a").close();
    }

    @Test
    void clientCertificateIsPresented() throws Exception {
        createCertificate("client");
        Path configuration =
                Files.writeString(file("tenure.toml"), "[[keys]]\nname = \"client\"\nroles = [\"lock\"]\n");
        Server secure = startSecure("--client-ca=" + file("client.crt"), "--config=" + configuration);
        Tenure.Builder builder = builder(secure.url).apiKey("").ca(file("server.crt"));
        assertThrows(TenureException.class, () -> own(builder.build()).acquire("a", Duration.ofSeconds(2)));
        own(builder.certificate(file("client.crt"), file("client.key")).build())
                .acquire("a")
                .close();
        builder.certificate(file("client.crt"), file("client.crt"));
        assertTrue(assertThrows(IllegalArgumentException.class, builder::build)
                .getMessage()
                .contains("PKCS#8"));
    }

    @Test
    void refusedClientCertificateIsNamed() throws Exception {
        openssl("openssl req -x509 " + NEW_KEY + " -out NAME.crt", "authority");
        openssl("openssl req " + NEW_KEY + " -addext subjectAltName=DNS:NAME -out NAME.csr", "expired");
        openssl(
                "openssl x509 -req -in NAME.csr -copy_extensions copy -days -1"
                        + " -CA authority.crt -CAkey authority.key -out NAME.crt",
                "expired");
        createCertificate("foreign");
        Server secure = startSecure("--client-ca=" + file("authority.crt"));
        Tenure.Builder builder = builder(secure.url).apiKey("").ca(file("server.crt"));
        assertCertificateIsNamed(builder, RejectedException.class);
        builder.certificate(file("foreign.crt"), file("foreign.key"));
        assertCertificateIsNamed(builder, RejectedException.class);
        builder.certificate(file("expired.crt"), file("expired.key"));
        assertCertificateIsNamed(builder, UnavailableException.class);
        var warnings = log.text.toString().lines().filter(line -> !line.contains("TimeoutException"));
        assertTrue(warnings.allMatch(line -> line.contains("TENURE_CERT")), log.text::toString);
    }

    @Test
    void closedConnectionNamesTheCertificateOnlyIfOneIsSet() throws Exception {
        createCertificate("client");
        var listener = own(new ServerSocket(0, 16, InetAddress.getLoopbackAddress()));
        new Job<Void>(() -> {
            while (true) {
                listener.accept().close();
            }
        });
        Tenure.Builder builder = builder("https://127.0.0.1:" + listener.getLocalPort());
        assertFalse(firstFailure(builder).contains("TENURE_CERT"));
        builder.certificate(file("client.crt"), file("client.key"));
        assertTrue(firstFailure(builder).contains("TENURE_CERT"));

        // Bound without listening, so it refuses connections.
        Socket down = own(new Socket());
        down.bind(new InetSocketAddress("127.0.0.1", 0));
        builder.url("https://127.0.0.1:" + down.getLocalPort());
        assertFalse(firstFailure(builder).contains("TENURE_CERT"));
    }

    @Test
    void keyOfAnotherCertificateIsRefused() throws Exception {
        createCertificate("old");
        createCertificate("new");
        var builder = builder("https://127.0.0.1:" + server.port).certificate(file("new.crt"), file("old.key"));
        assertTrue(assertThrows(IllegalArgumentException.class, builder::build)
                .getMessage()
                .contains("does not belong"));
    }

    @Test
    void keyStoreAndTrustStoreOfTheJvmAreUsed() throws Exception {
        createCertificate("client");
        Path configuration =
                Files.writeString(file("tenure.toml"), "[[keys]]\nname = \"client\"\nroles = [\"lock\"]\n");
        Server secure = startSecure("--client-ca=" + file("client.crt"), "--config=" + configuration);
        for (String name : List.of("client", "server")) {
            openssl("openssl pkcs12 -export -in NAME.crt -inkey NAME.key -out NAME.p12 -passout pass:secret", name);
        }
        runProgram(
                WithoutKey.class,
                secure.url,
                "-Djavax.net.ssl.keyStore=" + file("client.p12"),
                "-Djavax.net.ssl.keyStorePassword=secret",
                "-Djavax.net.ssl.trustStore=" + file("server.p12"),
                "-Djavax.net.ssl.trustStorePassword=secret");
    }

    @Test
    void eachAddressOfANameIsTriedAndTheNameIsVerified() throws Exception {
        Server secure = startSecure();
        // Bound without listening, so it refuses connections.
        own(new Socket()).bind(new InetSocketAddress("127.0.0.2", secure.port));
        Files.writeString(file("hosts"), "127.0.0.2 locks.test other.test\n127.0.0.1 locks.test other.test\n");
        runProgram(
                SecondAddress.class,
                "https://locks.test:" + secure.port,
                "-Djdk.net.hosts.file=" + file("hosts"),
                "-Dsun.net.inetaddr.ttl=0");
    }

    static final class SecondAddress {
        public static void main(String[] arguments) throws Exception {
            Path hosts = Path.of(System.getProperty("jdk.net.hosts.file"));
            Tenure.Builder builder = Tenure.builder()
                    .ca(hosts.resolveSibling("server.crt"))
                    .sessionTtl(LIMIT)
                    .connectTimeout(LIMIT);
            Tenure locks = builder.build();
            Grant grant = locks.acquire("a", LIMIT);
            assertEquals(1, locks.holders("a").size());
            assertThrows(
                    RejectedException.class,
                    () -> builder.apiKey("wrong").build().tryAcquire("a"));

            HttpsURLConnection.setDefaultHostnameVerifier((host, session) -> true);
            builder.url(System.getenv("TENURE_URL").replace("locks", "other"));
            var refusal = assertThrows(
                    UnavailableException.class, () -> builder.build().tryAcquire("a"));
            assertInstanceOf(SSLHandshakeException.class, refusal.getCause());

            Files.writeString(hosts, "");
            grant.close();
        }
    }

    static final class WithoutKey {
        public static void main(String[] arguments) throws InterruptedException {
            Tenure.builder().apiKey("").build().acquire("a");
        }
    }

    private Server startSecure(String... flags) throws Exception {
        createCertificate("server");
        var all = new ArrayList<>(List.of("--tls-cert=" + file("server.crt"), "--tls-key=" + file("server.key")));
        all.addAll(List.of(flags));
        return own(new Server(directory, all.toArray(new String[0])));
    }

    private void createCertificate(String name) throws Exception {
        String command = "openssl req -x509 " + NEW_KEY
                + " -addext subjectAltName=IP:127.0.0.1,DNS:locks.test -addext basicConstraints=CA:false -out NAME.crt";
        openssl(command, name);
    }

    private void openssl(String command, String name) throws Exception {
        var process = new ProcessBuilder(command.replace("NAME", name).split(" ")).directory(directory.toFile());
        assertEquals(0, process.start().waitFor());
    }

    private Path file(String name) {
        return directory.resolve(name);
    }

    /** The refusal races with the request, so one attempt does not show all of its forms. */
    private static void assertCertificateIsNamed(Tenure.Builder builder, Class<? extends TenureException> type) {
        for (int attempt = 0; attempt < 24; attempt++) {
            try (Tenure client = builder.build()) {
                String message =
                        assertThrows(type, () -> client.tryAcquire("a")).getMessage();
                assertTrue(message.contains("TENURE_CERT"), message);
            }
        }
    }

    private static String firstFailure(Tenure.Builder builder) throws InterruptedException {
        var warnings = new Log();
        try (Tenure client = builder.logger(warnings).build()) {
            var waiter = client.acquireAsync("a", Tenure.FOREVER);
            eventually(() -> !warnings.text.isEmpty());
            assertFalse(waiter.isDone());
            return warnings.text.toString();
        }
    }

    private void assertRefused(Tenure.Builder builder, String cause) {
        var failure = assertThrows(
                UnavailableException.class, () -> own(builder.build()).acquire("a"));
        assertInstanceOf(SSLHandshakeException.class, failure.getCause());
        assertTrue(failure.getMessage().contains(cause), failure.getMessage());
    }
}
