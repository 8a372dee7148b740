package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated("changes user.home")
final class SettingsTest {
    @TempDir
    Path directory;

    @Test
    void urlsTolerateSpacesCaseAndSlashes() throws Exception {
        var expected =
                List.of(new Address(true, "a_b", 443, "A_b", "/tenure"), new Address(false, "::1", 7, "[::1]:7", ""));
        assertEquals(
                expected,
                settings("TENURE_URL", " HTTPS://A_b/tenure/ , http://[::1]:7/,")
                        .addresses());
        assertEquals(7420, settings("TENURE_URL", " ").addresses().get(0).port());
    }

    @Test
    void unsupportedSettingsAreRefusedWithoutTheirSecrets() throws Exception {
        assertRefused("TENURE_URL", "unix:/secret", "unix:");
        assertRefused("TENURE_URL", "postgres://me:secret@db/locks", "database");
        assertRefused("TENURE_URL", "http://a?key=secret", "only parameter");
        assertRefused("TENURE_URL", "http://a?prefix=secret&prefix=b", "twice");
        assertRefused("TENURE_URL", "http://a?prefix=secret,http://b?prefix=b", "same prefix");
        assertRefused("TENURE_URL", "http://a?prefix=%secret", "percent");
        assertRefused("TENURE_URL", "http://a?prefix=secret%C3", "percent");
        assertRefused("TENURE_URL", "http://a?prefix=secret%00", "control");
        assertRefused("TENURE_URL", "http://me:secret@a", "password");
        assertRefused("TENURE_URL", "http://a:70000", "port");
        assertRefused("TENURE_URL", ",", "no address");
        assertRefused("TENURE_PROXY", "http://me:secret@proxy", "TENURE_PROXY");
        assertRefused("TENURE_API_KEY", "secret\nX: y", "API key");
        assertRefused("TENURE_API_KEY_FILE", "secret", "TENURE_API_KEY_FILE");
        assertRefused("TENURE_API_KEY_FILE", "secret".repeat(50), "too long");
        assertRefused("TENURE_API_KEY_FILE", "secret\0", "TENURE_API_KEY_FILE");
        assertRefused("TENURE_DATA", "secret\0", "TENURE_DATA");
        assertRefused("TENURE_URL", "secret", "TENURE_URL");
        assertRefused("TENURE_URL", "http://me:1/secret@a", "password");
        assertRefused("TENURE_HEADERS", "secret", "TENURE_HEADERS");
        assertRefused("TENURE_HEADERS", "Content-Length: secret", "Content-Length");
        assertRefused("TENURE_CONNECT_TIMEOUT", "5 days", "TENURE_CONNECT_TIMEOUT");
    }

    @Test
    void prefixIsDecodedAndAppliesToAllServers() {
        Map.of(
                        "http://a?prefix=",
                        "",
                        "http://a,http://b/?prefix=%C3%A4+%2F",
                        "ä+/",
                        "http://a?prefix=x,http://b?prefix=x",
                        "x")
                .forEach((url, prefix) -> assertEquals(
                        prefix, settings("TENURE_URL", url).namespace().prefix()));
    }

    @Test
    void durationsHaveUnits() throws Exception {
        Map.of("", 10_000, "0.5", 500, "500ms", 500, "30s", 30_000, "1m30s", 90_000, "1h", 3_600_000)
                .forEach((text, millis) -> assertEquals(
                        millis * 1_000_000L,
                        settings("TENURE_CONNECT_TIMEOUT", text).retryNanos()));
    }

    @Test
    void keyFileMayHaveByteOrderMarkEmptyLinesAndTilde() throws Exception {
        Path file = Files.writeString(directory.resolve("key"), "\uFEFF\r\n the-key \r\nother\r\n");
        String fromHome = "~/" + Path.of(System.getProperty("user.home")).relativize(file);
        assertEquals("the-key", settings("TENURE_API_KEY_FILE", fromHome).apiKey());
    }

    @Test
    void localKeyIsInTheStateDirectory() throws Exception {
        for (String data : List.of("state/tenure", ".local/state/tenure")) {
            Files.writeString(Files.createDirectories(directory.resolve(data)).resolve("api-key"), data);
        }
        String home = System.setProperty("user.home", directory.toString());
        try {
            assertEquals(".local/state/tenure", settings("XDG_STATE_HOME", "").apiKey());
            assertEquals(
                    ".local/state/tenure", settings("XDG_STATE_HOME", "state").apiKey());
            assertEquals(
                    "state/tenure",
                    settings("XDG_STATE_HOME", directory + "/state").apiKey());
            for (String unusable :
                    List.of(Path.of("").toAbsolutePath().relativize(directory).toString(), "/\0")) {
                System.setProperty("user.home", unusable);
                assertEquals("", settings("XDG_STATE_HOME", "").apiKey());
            }
        } finally {
            System.setProperty("user.home", home);
        }
    }

    @Test
    void keyOfTheDataDirectoryGoesOnlyToLoopback() throws Exception {
        Files.writeString(directory.resolve("api-key"), "local\n");
        var variables = new HashMap<>(Map.of("TENURE_DATA", directory.toString()));
        assertEquals("local", new Settings(variables).apiKey());
        for (String url : List.of("http://127.0.0.1.example.org", "http://localhost,http://example.org")) {
            variables.put("TENURE_URL", url);
            assertEquals("", new Settings(variables).apiKey());
        }
    }

    @Test
    void nameThatResemblesALoopbackAddressGetsNoLocalKey() throws Exception {
        Files.writeString(directory.resolve("api-key"), "local\n");
        Map.of("LOCALHOST", "local", "[::1]", "local", "127.255.0.10", "local", "127.0.0.256", "", "127.0.0.08", "")
                .forEach((host, key) -> {
                    var variables = Map.of("TENURE_DATA", directory.toString(), "TENURE_URL", "http://" + host);
                    assertEquals(key, new Settings(variables).apiKey(), host);
                });
        for (String host :
                List.of("localhost:1@a/", "127.0.0.1#@a", "localhost\\@a", "localhost\\.a", "localhost#.a")) {
            assertRefused("TENURE_URL", "http://" + host, "TENURE_URL");
        }
    }

    @Test
    void keyFileInCodeOverridesTheKeyOfTheEnvironment() throws Exception {
        var builder = new Tenure.Builder(Map.of("TENURE_API_KEY", "key")).apiKeyFile(directory.resolve("missing"));
        assertThrows(IllegalArgumentException.class, builder::build);
    }

    private static Settings settings(String variable, String value) {
        return new Settings(Map.of(variable, value));
    }

    private static void assertRefused(String variable, String value, String cause) {
        var builder = new Tenure.Builder(Map.of(variable, value));
        var error = assertThrows(IllegalArgumentException.class, builder::build);
        String message = error.getMessage() + error.getCause();
        assertTrue(message.contains(cause) && !message.contains("secret"), message);
    }
}
