package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static tenure.Arguments.require;

import java.net.URLDecoder;
import java.util.List;
import java.util.stream.Stream;

/** The prefix that a URL puts before all names. Only requests, responses and {@link Grant#fullName} have it. */
record Namespace(String prefix) {
    static final Namespace NONE = new Namespace("");

    /** No message repeats the URL, because it may contain a secret. */
    static Namespace ofUrl(String url) {
        String query = url.contains("?") ? url.substring(url.indexOf('?') + 1) : "";
        List<String> parameters =
                Stream.of(query.split("&")).filter(it -> !it.isEmpty()).toList();
        if (parameters.isEmpty()) {
            return NONE;
        }
        require(
                parameters.stream().allMatch(it -> it.startsWith("prefix=")),
                "url (TENURE_URL) has an unknown parameter; the only parameter allowed is ?prefix=");
        require(parameters.size() == 1, "url (TENURE_URL) has ?prefix= twice; remove one");
        String prefix = decode(parameters.get(0).substring("prefix=".length()));
        return new Namespace(Arguments.text(prefix, "?prefix= in url (TENURE_URL)", 512));
    }

    String qualify(String name) {
        return prefix + name;
    }

    /** A name outside the namespace stays as it is. */
    String shorten(String name) {
        return name.startsWith(prefix) && !name.equals(prefix) ? name.substring(prefix.length()) : name;
    }

    /** Removes the prefix where a message of the server mentions this name. */
    String shortenIn(String message, String name) {
        return message.replace(qualify(name), name);
    }

    private static String decode(String text) {
        String problem = "?prefix= in url (TENURE_URL) must be percent-encoded UTF-8; write % as %25";
        require(!text.matches("(?s).*%(?!\\p{XDigit}{2}).*"), problem);
        // URLDecoder is for forms: it takes + for a space, and replaces invalid UTF-8.
        String decoded = URLDecoder.decode(text.replace("+", "%2B"), UTF_8);
        require(!decoded.contains("\uFFFD"), problem);
        return decoded;
    }
}
