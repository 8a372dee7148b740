package tenure;

import java.math.BigDecimal;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * The result of an attempt: the {@code name=value} lines of Tenure, a nested part of them, or a failure without any.
 * Not a record, which would print the secrets among them.
 */
final class Response {
    private static final String UNKNOWN_SESSION = "the server does not know the session. It has lost its data, "
            + "or one address leads to servers that do not share their data";

    private final int status;
    private final Map<String, String> fields;
    private final String path;
    private final Failure failure;
    private final Namespace namespace;

    private Response(int status, Map<String, String> fields, String path, Failure failure, Namespace namespace) {
        this.status = status;
        this.fields = fields;
        this.path = path;
        this.failure = failure;
        this.namespace = namespace;
    }

    /** A body that is cut within a line, or has lines of another form, has no fields. */
    static Response parse(int status, String body) {
        Map<String, String> fields = new HashMap<>();
        List<String> lines = body.lines().toList();
        if (body.endsWith("\n") && lines.stream().allMatch(line -> line.indexOf('=') > 0)) {
            for (String line : lines) {
                int separator = line.indexOf('=');
                fields.put(line.substring(0, separator), line.substring(separator + 1));
            }
        }
        return new Response(status, fields, "", null, Namespace.NONE);
    }

    static Response of(Failure failure) {
        return new Response(0, Map.of(), "", failure, Namespace.NONE);
    }

    Response in(Namespace ofClient) {
        return new Response(status, fields, path, failure, ofClient);
    }

    Response withDetail(String detail) {
        Map<String, String> changed = new HashMap<>(fields);
        changed.put(path + "detail", detail);
        return new Response(status, changed, path, failure, namespace);
    }

    int status() {
        return status;
    }

    String code() {
        return text("code");
    }

    boolean isSuccess() {
        return status / 100 == 2;
    }

    /** Whether it has the form of Tenure's errors. */
    boolean isProblem() {
        return status >= 400 && text("type").startsWith("urn:tenure:") && has("code") && number("status") == status;
    }

    /** Whether the request is to be repeated, usually after a move. */
    boolean hasFailed() {
        return failure != null || (status >= 502 && status <= 504);
    }

    boolean isConnectFailure() {
        return failure != null && Failure.isConnectFailure(failure.getCause());
    }

    /** Whether the server has responded to the other entries of a request, and still executes this one. */
    boolean isSlow() {
        return status == 504 && text("reason").equals("slow");
    }

    boolean isOverload() {
        return status == 503 && text("reason").equals("overloaded");
    }

    boolean isRateLimit() {
        return status == 429 && text("limit").equals("requests_per_second");
    }

    /** Includes the 429 that replaces 401 after many wrong keys from one address. */
    boolean isKeyUnknown() {
        return status == 401 || (status == 429 && text("limit").equals("auth_failures"));
    }

    boolean isSessionUnknown() {
        return code().equals("session_ended") && text("reason").equals("unknown");
    }

    /** Includes the error for a server that is too old. */
    boolean isUnsupported() {
        return status == 501;
    }

    boolean has(String name) {
        return fields.containsKey(path + name);
    }

    /** Empty if the field is absent. */
    String text(String name) {
        return fields.getOrDefault(path + name, "");
    }

    /** The name of a lock as the application knows it. */
    String lockName(String field) {
        return namespace.shorten(text(field));
    }

    /** 0 if the field is no number. */
    long number(String name) {
        return decimal(name).longValue();
    }

    long nanos(String name) {
        return (long) (decimal(name).doubleValue() * 1e9);
    }

    /** The maximum of a duration, if the request was rejected for exceeding it. */
    Optional<Long> maxNanos(String field) {
        return text("limit").equals(field + "_ms") ? Optional.of(number("max") * 1_000_000) : Optional.empty();
    }

    Optional<Instant> time(String name) {
        return has(name) ? Optional.of(Instant.parse(text(name))) : Optional.empty();
    }

    /** The items of a list, all of which have the given field. */
    List<Response> list(String name, String field) {
        List<Response> items = new ArrayList<>();
        while (has(name + "." + items.size() + "." + field)) {
            items.add(part(status, name + "." + items.size()));
        }
        return items;
    }

    List<Long> numbers(String name) {
        List<Long> numbers = new ArrayList<>();
        while (has(name + "." + numbers.size())) {
            numbers.add(number(name + "." + numbers.size()));
        }
        return numbers;
    }

    /** The result of one of the entries of a request. An error of the whole counts for each. */
    Response result(int index, String kind) {
        if (!isSuccess()) {
            return this;
        }
        String error = "results." + index + ".error";
        return has(error + ".code")
                ? ServerVersion.checkError(part((int) number(error + ".status"), error))
                : part(status, "results." + index + "." + kind);
    }

    /** The grant in the response to the start of a job. */
    Response grant() {
        return part(status, "grant");
    }

    /** The tokens of a grant, by the names of its locks. */
    Map<String, Long> tokens() {
        Map<String, Long> tokens = new HashMap<>();
        for (Response lock : has("token") ? List.of(this) : list("locks", "token")) {
            tokens.put(lock.lockName("name"), lock.number("token"));
        }
        return tokens;
    }

    List<LockHeldException.Holder> holders() {
        return list("holders", "token").stream()
                .map(it -> new LockHeldException.Holder(it.text("note"), it.text("session"), it.number("token")))
                .toList();
    }

    /** Describes anything but a success. */
    Failure toFailure() {
        String detail = isSessionUnknown() ? UNKNOWN_SESSION : text("detail");
        return failure != null ? failure : Failure.rejection(status, code(), detail);
    }

    /** Takes the names of the request, which the message may mention. */
    TenureException toException(List<String> names) {
        String detail = names.stream().reduce(text("detail"), namespace::shortenIn);
        return switch (code()) {
            case "held", "timed_out" -> new LockHeldException(code(), detail, holders());
            case "deadlock" -> toDeadlock(list("cycle", "name"));
            default -> hasFailed() ? toFailure().toUnavailable() : new RejectedException(code(), detail);
        };
    }

    private static DeadlockException toDeadlock(List<Response> cycle) {
        List<DeadlockException.Member> members = new ArrayList<>();
        List<String> steps = new ArrayList<>();
        for (Response step : cycle) {
            var member =
                    new DeadlockException.Member(step.lockName("name"), step.lockName("waits_for"), step.text("note"));
            String holder = member.note().isEmpty() ? step.text("owner") : member.note();
            members.add(member);
            steps.add(holder + " has " + member.holds() + " and waits for " + member.waitsFor());
        }
        return new DeadlockException(String.join(", ", steps) + "; release the outer lock, and retry", members);
    }

    private Response part(int statusOfPart, String name) {
        return new Response(statusOfPart, fields, path + name + ".", null, namespace);
    }

    private BigDecimal decimal(String name) {
        try {
            return new BigDecimal(text(name));
        } catch (NumberFormatException e) {
            return BigDecimal.ZERO;
        }
    }
}
