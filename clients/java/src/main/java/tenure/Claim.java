package tenure;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * What a caller asks for.
 *
 * @param outer the grant whose work waits for this one, or null
 */
record Claim(List<String> names, long waitNanos, LockOptions options, Use use, GrantState outer, Thread thread) {
    /** How the caller uses the grant. The server recognises elections and jobs by the prefix of their owners. */
    enum Use {
        ASYNC(""),
        PLAIN(""),
        BLOCK(""),
        TERM("candidate-"),
        RUN("once-");

        final String ownerPrefix;

        Use(String ownerPrefix) {
            this.ownerPrefix = ownerPrefix;
        }
    }

    String name() {
        return names.get(0);
    }

    /** Whether the work is known to run on the thread that has asked. */
    boolean isBound() {
        return use != Use.ASYNC && use != Use.PLAIN;
    }

    boolean isOfEndedThread() {
        return isBound() && !thread.isAlive();
    }

    boolean isGrantedBy(Response response) {
        return response.has("lease") && response.tokens().keySet().containsAll(names);
    }

    Map<String, Long> inOrder(Map<String, Long> tokens) {
        Map<String, Long> ordered = new LinkedHashMap<>();
        names.forEach(name -> ordered.put(name, tokens.get(name)));
        return ordered;
    }

    /** The fields of an acquire that follow from the caller's arguments. */
    Map<String, Object> fields(Namespace namespace, String defaultNote) {
        Map<String, Object> fields = options.requestFields(defaultNote);
        if (names.size() == 1) {
            fields.putAll(options.lockFields(namespace.qualify(name())));
        } else {
            fields.put(
                    "locks",
                    names.stream()
                            .map(namespace::qualify)
                            .map(options::lockFields)
                            .toList());
        }
        outerLease().ifPresent(lease -> fields.put("under", lease));
        return fields;
    }

    Optional<String> outerLease() {
        return outer instanceof Holding holding && !holding.isClosed() && !holding.isLost()
                ? Optional.of(holding.lease())
                : Optional.empty();
    }
}
