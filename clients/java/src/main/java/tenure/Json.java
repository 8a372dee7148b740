package tenure;

import java.math.BigDecimal;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Writes the bodies of requests. Responses are lines of text, so nothing reads JSON. */
final class Json {
    private Json() {}

    /** Accepts maps, collections, strings, numbers and booleans. */
    static String write(Object value) {
        var json = new StringBuilder();
        append(json, value);
        return json.toString();
    }

    /** Rounds up to milliseconds. */
    static BigDecimal seconds(long nanos) {
        return BigDecimal.valueOf(TimeUnit.NANOSECONDS.toMillis(nanos + 999_999), 3);
    }

    private static void append(StringBuilder json, Object value) {
        if (value instanceof String text) {
            // No text has control characters: arguments are checked, and the server replaces them in its lines.
            json.append('"')
                    .append(text.replace("\\", "\\\\").replace("\"", "\\\""))
                    .append('"');
        } else if (value instanceof Map<?, ?> members) {
            appendAll(json.append('{'), members.entrySet()).append('}');
        } else if (value instanceof Map.Entry<?, ?> member) {
            append(json, member.getKey());
            append(json.append(':'), member.getValue());
        } else if (value instanceof Collection<?> items) {
            appendAll(json.append('['), items).append(']');
        } else {
            json.append(value);
        }
    }

    private static StringBuilder appendAll(StringBuilder json, Collection<?> items) {
        String separator = "";
        for (Object item : items) {
            append(json.append(separator), item);
            separator = ",";
        }
        return json;
    }
}
