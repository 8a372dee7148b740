package tenure;

import java.time.Duration;

/**
 * Receives events for metrics. All calls come from the thread that also calls the logger, and are dropped if that falls
 * far behind. Several locks that are taken at once are reported by their first name.
 */
public interface LockListener {
    /** A caller has got its lock. */
    default void acquired(String name, Duration waited) {}

    /** A caller has not got its lock, for example because others hold it. */
    default void failed(String name, TenureException failure) {}

    /** A grant was lost, for a {@linkplain LockLostException#reason reason}. */
    default void lost(String name, String reason) {}

    /** A grant was released, also after its loss. */
    default void released(String name, Duration held) {}
}
