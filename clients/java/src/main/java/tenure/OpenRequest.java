package tenure;

import java.util.List;
import java.util.Map;

/** A numbered request that the server may rightly have, as {@link Comparisons} see it. Names have no prefix. */
interface OpenRequest {
    /** One whose state at the server is not known. */
    OpenRequest UNSETTLED = new OpenRequest() {};

    /** The tokens of its grant. Empty unless the server must have that. */
    default Map<String, Long> holds() {
        return Map.of();
    }

    /** Empty unless the server must have it as a waiter or as a grant. */
    default List<String> waits() {
        return List.of();
    }

    /** Called if the server does not have its grant. */
    default void markLost() {}

    /** Called if another program has released its grant. */
    default void markReleased() {}

    /** Called if the server does not have its waiter. */
    default void repeat() {}
}
