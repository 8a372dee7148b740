package tenure;

import java.io.IOException;

/** Takes requests to real servers, or to a {@link FakeServer}. Safe on any thread. */
interface Channel {
    /** Makes one attempt, on the calling thread. The number of moves so far determines the address. */
    Response send(long moves, Request request) throws IOException, InterruptedException;

    /** Whether the attempts in progress will never complete. */
    default boolean hasDied() {
        return false;
    }

    /** As {@link Workers#keep}. */
    default void keepThreads(int count) {}

    /** A later request still works, on a connection of its own. */
    default void close() {}
}
