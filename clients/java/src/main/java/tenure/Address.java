package tenure;

import static tenure.Arguments.require;

import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The URL of one server. */
record Address(boolean isTls, String host, int port, String authority, String path) {
    // java.net.URI rejects host names with underscores, which containers often have.
    private static final Pattern URL =
            Pattern.compile("(?i)http(s)?://((?:\\[([0-9a-f:.]+)]|([\\w.-]+))(?::(\\d{1,5}))?)"
                    + "(/(?:[\\w.~!$&'()*+;=:/-]|%[0-9a-f]{2})*)?");

    /** No message repeats the URL, because it may contain a password. */
    static Address parse(String url) {
        require(
                url.matches("(?is)https?://.*"),
                "url (TENURE_URL) must begin with http:// or https://; unix: and database URLs are not supported");
        require(
                !url.contains("@"),
                "url (TENURE_URL) must not contain a user or password; use apiKey (TENURE_API_KEY)");
        Matcher parts = URL.matcher(url);
        require(parts.matches(), "url (TENURE_URL) must have the form http://host:port/path");
        boolean isTls = parts.group(1) != null;
        String host = Objects.requireNonNullElse(parts.group(3), parts.group(4)).toLowerCase(Locale.ROOT);
        int port = Integer.parseInt(Objects.requireNonNullElse(parts.group(5), isTls ? "443" : "80"));
        require(port > 0 && port <= 65_535, "the port in url (TENURE_URL) must be from 1 to 65535", port);
        String path = Objects.requireNonNullElse(parts.group(6), "").replaceAll("/+$", "");
        return new Address(isTls, host, port, parts.group(2), path);
    }

    static Address after(long moves, List<Address> addresses) {
        return addresses.get(Math.floorMod(moves, addresses.size()));
    }

    /** The JDK can take other numbers, as in {@code 127.0.0.256}, for a name, and ask DNS for it. */
    boolean isLoopback() {
        return host.matches("localhost|::1|127(\\.(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)){3}");
    }
}
