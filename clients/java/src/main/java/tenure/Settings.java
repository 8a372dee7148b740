package tenure;

import static tenure.Arguments.require;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Interprets the variables of the environment. No message contains a value that may be secret. */
final class Settings {
    private static final Pattern DURATION_PART = Pattern.compile("\\G(\\d+(?:\\.\\d+)?)\\s*(ms|s|m|h|$)\\s*");
    private static final Map<String, Double> UNIT_NANOS = Map.of("ms", 1e6, "s", 1e9, "", 1e9, "m", 6e10, "h", 36e11);
    private static final String OWN_HEADERS =
            "(?i)(host|accept|authorization|content-(type|length)|transfer-encoding|expect|upgrade):.*";

    private final Map<String, String> variables;

    Settings(Map<String, String> variables) {
        this.variables = variables;
    }

    List<Address> addresses() {
        List<Address> addresses =
                urls().map(url -> Address.parse(url.split("\\?", 2)[0])).toList();
        require(!addresses.isEmpty(), "url (TENURE_URL) has no address; give one such as https://host:7420");
        if (!get("TENURE_CA", "").isEmpty()) {
            addresses.forEach(Settings::requireEncryption);
        }
        return addresses;
    }

    Namespace namespace() {
        List<Namespace> given = urls().map(Namespace::ofUrl)
                .filter(it -> !it.equals(Namespace.NONE))
                .distinct()
                .toList();
        require(given.size() <= 1, "all servers in url (TENURE_URL) must have the same prefix");
        return given.isEmpty() ? Namespace.NONE : given.get(0);
    }

    /** The extra headers. {@code Connection} is left to the JDK, which refuses it. */
    List<Map.Entry<String, String>> headers() {
        return nonBlank(get("TENURE_HEADERS", "").lines())
                .map(Settings::header)
                .filter(header -> !header.getKey().equalsIgnoreCase("Connection"))
                .toList();
    }

    /** Reads the file each time. Empty if there is no key. */
    String apiKey() {
        String key = findApiKey();
        require(key.matches("[ -~]*"), "the API key must be one line of printable ASCII");
        return key;
    }

    boolean hasFixedKey() {
        return !get("TENURE_API_KEY", "").isEmpty();
    }

    /** Whether a key can come only from the data directory of a server on this machine. */
    boolean isKeyLocal() {
        return !hasFixedKey() && get("TENURE_API_KEY_FILE", "").isEmpty();
    }

    Optional<InetSocketAddress> proxy() {
        String url = get("TENURE_PROXY", "");
        if (url.isEmpty()) {
            return Optional.empty();
        }
        require(url.matches("(?i)http://[^@/?]+/?"), "TENURE_PROXY must have the form http://host:port");
        Address address = Address.parse(url);
        return Optional.of(InetSocketAddress.createUnresolved(address.host(), address.port()));
    }

    long retryNanos() {
        Matcher part = DURATION_PART.matcher(get("TENURE_CONNECT_TIMEOUT", "10"));
        double nanos = 0;
        int end = 0;
        while (part.find()) {
            nanos += Double.parseDouble(part.group(1)) * UNIT_NANOS.get(part.group(2));
            end = part.end();
        }
        require(end == part.regionEnd(), "TENURE_CONNECT_TIMEOUT must be a duration such as 10, 500ms or 1m");
        return Math.min((long) nanos, Arguments.FOREVER_NANOS);
    }

    /** The text of the file that a variable names, or null if the variable is not set. */
    String file(String variable) {
        String path = get(variable, "");
        return path.isEmpty() ? null : read(expand(path, variable), variable);
    }

    /** {@code user@host:pid program}. The arguments of the program are left out, because they may be secret. */
    String host() {
        // InetAddress.getLocalHost() would ask DNS.
        Path file = Path.of("/proc/sys/kernel/hostname");
        String host =
                Files.isReadable(file) ? read(file, "host name") : get("HOSTNAME", get("COMPUTERNAME", "localhost"));
        return host.replaceAll("\\p{Cc}", "");
    }

    String defaultNote() {
        String program = System.getProperty("sun.java.command", "java")
                .replaceAll("(?s) .*", "")
                .replaceAll(".*[/\\\\]", "");
        String user = System.getProperty("user.name");
        return (user + "@" + host() + ":" + ProcessHandle.current().pid() + " " + program).replaceAll("\\p{Cc}", "");
    }

    private Stream<String> urls() {
        return nonBlank(Stream.of(get("TENURE_URL", "http://127.0.0.1:7420").split(",")));
    }

    private String findApiKey() {
        String key = get("TENURE_API_KEY", "");
        if (!key.isEmpty()) {
            return key;
        }
        String text = file("TENURE_API_KEY_FILE");
        if (text != null) {
            require(!text.isBlank(), "apiKeyFile (TENURE_API_KEY_FILE) must contain an API key, but the file is empty");
            return firstLine(text);
        }
        return dataDirectory()
                .map(data -> data.resolve("api-key"))
                .filter(local -> addresses().stream().allMatch(Address::isLoopback) && Files.isReadable(local))
                .map(local -> firstLine(read(local, "TENURE_DATA")))
                .orElse("");
    }

    /** That of a server which this user has started. The default never depends on the working directory. */
    private Optional<Path> dataDirectory() {
        String data = get("TENURE_DATA", "");
        if (!data.isEmpty()) {
            return Optional.of(expand(data, "TENURE_DATA"));
        }
        try {
            return Stream.of(get("XDG_STATE_HOME", ""), System.getProperty("user.home") + "/.local/state")
                    .map(Path::of)
                    .filter(Path::isAbsolute)
                    .findFirst()
                    .map(state -> state.resolve("tenure"));
        } catch (InvalidPathException e) {
            // In an ASCII locale, the JVM cannot use a home directory with other letters.
            return Optional.empty();
        }
    }

    private String get(String variable, String otherwise) {
        String value = variables.getOrDefault(variable, "").strip();
        return value.isEmpty() ? otherwise : value;
    }

    private static void requireEncryption(Address address) {
        String host = address.host().contains(":") ? "[" + address.host() + "]" : address.host();
        require(
                address.isTls() || address.isLoopback(),
                "http://" + host + ":" + address.port() + " is not encrypted, although a certificate authority is"
                        + " configured for it (check TENURE_CA, or ca in client.toml): use https://");
    }

    private static Map.Entry<String, String> header(String line) {
        require(
                line.matches("[\\w!#$%&'*+.^`|~-]+:[\\t -~]*"),
                "headers (TENURE_HEADERS) must have one \"Name: value\" in ASCII on each line");
        String[] parts = line.split(":", 2);
        require(
                !line.matches(OWN_HEADERS),
                "headers (TENURE_HEADERS) must not contain " + parts[0] + ", which is reserved for the client");
        return Map.entry(parts[0], parts[1].strip());
    }

    private static String firstLine(String text) {
        return nonBlank(text.lines()).findFirst().orElse("");
    }

    private static Stream<String> nonBlank(Stream<String> texts) {
        return texts.map(String::strip).filter(text -> !text.isEmpty());
    }

    private static Path expand(String path, String variable) {
        try {
            return path.matches("~([/\\\\].*)?")
                    ? Path.of(System.getProperty("user.home"), path.substring(1))
                    : Path.of(path);
        } catch (InvalidPathException e) {
            // The variable takes the place of its value, which may be a secret.
            throw new InvalidPathException(variable, e.getReason());
        }
    }

    private static String read(Path path, String variable) {
        try {
            return Files.readString(path).replace("\uFEFF", "");
        } catch (IOException e) {
            // The cause would show the path, and that is a secret if a key was put into the wrong variable.
            String reason = e instanceof FileSystemException failure && failure.getReason() != null
                    ? failure.getReason()
                    : e.getClass().getSimpleName();
            throw new IllegalArgumentException(variable + ": cannot read the file: " + reason);
        }
    }
}
