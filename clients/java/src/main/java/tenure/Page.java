package tenure;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;

/**
 * The open requests that one comparison lists.
 *
 * @param from 0 if no lower request is left out
 */
record Page(Map<Long, OpenRequest> requests, long from, long below) {
    private static final int LOCKS_MAX = 256;

    /** Takes the highest numbers below the bound, and adds those that have differed in the last comparison. */
    static Page of(NavigableMap<Long, OpenRequest> open, long below, Collection<Long> differing) {
        Map<Long, OpenRequest> requests = new LinkedHashMap<>();
        long lowest = below;
        int locks = 0;
        for (var entry : open.headMap(below, false).descendingMap().entrySet()) {
            if (locks >= LOCKS_MAX) {
                break;
            }
            OpenRequest request = entry.getValue();
            lowest = entry.getKey();
            locks += Math.max(request.holds().size() + request.waits().size(), 1);
            requests.put(lowest, request);
        }
        differing.stream().filter(open::containsKey).forEach(number -> requests.put(number, open.get(number)));
        return new Page(requests, open.lowerKey(lowest) == null ? 0 : lowest, below);
    }

    Map<String, Object> fields(Namespace namespace) {
        var entries = requests.entrySet().stream()
                .map(it -> describe(it.getKey(), it.getValue(), namespace))
                .toList();
        return Map.of("requests", entries, "from", from, "below", below);
    }

    private static Map<String, ?> describe(long number, OpenRequest request, Namespace namespace) {
        var holds = request.holds().entrySet().stream()
                .map(lock -> Map.of("name", namespace.qualify(lock.getKey()), "token", lock.getValue()))
                .toList();
        if (!holds.isEmpty()) {
            return Map.of("number", number, "holds", holds);
        }
        List<String> waits = request.waits().stream().map(namespace::qualify).toList();
        return waits.isEmpty() ? Map.of("number", number) : Map.of("number", number, "waits", waits);
    }
}
