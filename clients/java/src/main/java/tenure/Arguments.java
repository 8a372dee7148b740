package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeUnit;

/** Checks of arguments. Each failure names the argument. */
final class Arguments {
    /** A century. The sum of two such times does not overflow. */
    static final long FOREVER_NANOS = TimeUnit.DAYS.toNanos(36_500);

    private Arguments() {}

    static void require(boolean condition, String message) {
        if (!condition) {
            throw new IllegalArgumentException(message);
        }
    }

    /** Adds the value to the message, so it must be short and not secret. */
    static void require(boolean condition, String rule, Object value) {
        if (!condition) {
            throw new IllegalArgumentException(rule + ", but is " + value);
        }
    }

    static long nanos(Duration duration, String argument) {
        require(!Objects.requireNonNull(duration, argument).isNegative(), argument + " must not be negative", duration);
        return Math.min(TimeUnit.NANOSECONDS.convert(duration), FOREVER_NANOS);
    }

    static long positiveNanos(Duration duration, String argument) {
        long nanos = nanos(duration, argument);
        require(nanos > 0, argument + " must be positive", duration);
        return nanos;
    }

    static String name(String name) {
        text(name, "name", 512);
        require(!name.isEmpty() && !name.equals(".") && !name.equals(".."), "name must not be empty, \".\" or \"..\"");
        return name;
    }

    /** A name that is given twice counts once. */
    static List<String> names(Collection<String> names) {
        require(!Objects.requireNonNull(names, "names").isEmpty(), "names must not be empty");
        return names.stream().map(Arguments::name).distinct().toList();
    }

    static String text(String text, String argument, int bytesMax) {
        int bytes = Objects.requireNonNull(text, argument).getBytes(UTF_8).length;
        require(bytes <= bytesMax, argument + " must be at most " + bytesMax + " bytes long in UTF-8", bytes);
        require(
                text.codePoints().allMatch(Arguments::isPrintable),
                argument + " must not contain control characters or unpaired surrogates");
        return text;
    }

    /** Half of a surrogate pair would be sent as a question mark, and so name another lock. */
    private static boolean isPrintable(int codePoint) {
        return !Character.isISOControl(codePoint) && Character.getType(codePoint) != Character.SURROGATE;
    }
}
