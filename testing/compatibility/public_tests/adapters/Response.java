package baseline;

import java.math.BigDecimal;

/** A response to the fixture's own requests, whose lines are {@code name=value}. */
record Response(int status, String body) {
    static Response parse(int status, String body) {
        return new Response(status, body);
    }

    boolean isSuccess() {
        return status / 100 == 2;
    }

    String text(String name) {
        var lines = body.lines().filter(line -> line.startsWith(name + "="));
        return lines.map(line -> line.substring(name.length() + 1)).findFirst().orElse("");
    }

    long number(String name) {
        return text(name).isEmpty() ? 0 : new BigDecimal(text(name)).longValue();
    }
}
