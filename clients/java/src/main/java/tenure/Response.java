package tenure;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;

/** A status, and the {@code name=value} lines of a body. Not a record: that would print the secrets among them. */
final class Response {
    final int status;
    private final Map<String, String> fields = new HashMap<>();

    Response(int status, String body) {
        this.status = status;
        for (String line : body.split("\n", -1)) {
            int separator = line.indexOf('=');
            if (separator > 0) {
                fields.put(line.substring(0, separator), line.substring(separator + 1));
            }
        }
    }

    /** The page of a proxy has no fields, and is no success with any status. */
    boolean isSuccess() {
        return status / 100 == 2 && !fields.isEmpty();
    }

    /** Empty if the field is absent. */
    String text(String name) {
        return fields.getOrDefault(name, "");
    }

    long number(String name) {
        return parse(name, Long::parseLong);
    }

    long nanos(String name) {
        return (long) (parse(name, Double::parseDouble) * 1e9);
    }

    /** Calls the function with the prefix of each item, such as {@code holders.0.}. All items have the field given. */
    <T> List<T> list(String name, String field, Function<String, T> item) {
        List<T> items = new ArrayList<>();
        while (fields.containsKey(name + "." + items.size() + "." + field)) {
            items.add(item.apply(name + "." + items.size() + "."));
        }
        return List.copyOf(items);
    }

    LockLostException.Loss loss(String prefix) {
        return new LockLostException.Loss(text(prefix + "reason"), text(prefix + "by"), text(prefix + "why"));
    }

    TenureException toException() {
        String code = text("code");
        return switch (code) {
            case "held", "timed_out" ->
                new LockHeldException(code, text("detail"), list("holders", "token", this::holder));
            case "deadlock" ->
                new DeadlockException(
                        String.join(", ", list("cycle", "name", this::describeMember)),
                        list("cycle", "name", this::member));
            case "" ->
                new RejectedException("http_" + status, "status " + status + " from a server that is not Tenure");
            default -> new RejectedException(code, text("detail"));
        };
    }

    private LockHeldException.Holder holder(String prefix) {
        return new LockHeldException.Holder(text(prefix + "note"), text(prefix + "session"), number(prefix + "token"));
    }

    private DeadlockException.Member member(String prefix) {
        return new DeadlockException.Member(text(prefix + "name"), text(prefix + "waits_for"), text(prefix + "note"));
    }

    private String describeMember(String prefix) {
        var member = member(prefix);
        String holder = member.note().isEmpty() ? text(prefix + "owner") : member.note();
        return holder + " has " + member.holds() + " and waits for " + member.waitsFor();
    }

    private <T> T parse(String name, Function<String, T> parser) {
        try {
            return parser.apply(text(name));
        } catch (NumberFormatException e) {
            throw new RejectedException("bad_response", "the response has no number " + name);
        }
    }
}
