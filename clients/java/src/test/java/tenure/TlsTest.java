package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLHandshakeException;
import org.junit.jupiter.api.Test;

final class TlsTest extends Fixture {
    @Test
    void serverIsTrustedByTheCaFileAndOnlyUnderItsName() throws Exception {
        Server secure = startSecure();
        String url = "https://127.0.0.1:" + secure.port;
        own(builder(url).ca(file("server.crt")).build()).acquire("a").close();
        assertRefused(builder(url), "certification path");
        assertRefused(builder("https://localhost:" + secure.port).ca(file("server.crt")), "localhost");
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
        String command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=NAME"
                + " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false -keyout NAME.key -out NAME.crt";
        openssl(command, name);
    }

    private void openssl(String command, String name) throws Exception {
        var process = new ProcessBuilder(command.replace("NAME", name).split(" ")).directory(directory.toFile());
        assertEquals(0, process.start().waitFor());
    }

    private Path file(String name) {
        return directory.resolve(name);
    }

    private void assertRefused(Tenure.Builder builder, String cause) {
        var failure = assertThrows(
                UnavailableException.class, () -> own(builder.build()).acquire("a"));
        assertInstanceOf(SSLHandshakeException.class, failure.getCause());
        assertTrue(failure.getMessage().contains(cause), failure.getMessage());
    }
}
