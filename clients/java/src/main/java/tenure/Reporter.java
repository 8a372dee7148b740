package tenure;

import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/** Calls the logger and the listener of the application on one thread, where they may block or throw. */
final class Reporter {
    private static final int PENDING_MAX = 16_384;
    private static final long FLUSH_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(100);

    final Workers thread = new Workers("tenure-log", 1);
    private final Logger logger;
    private final LockListener listener;
    private final AtomicInteger pending = new AtomicInteger();
    private final AtomicLong dropped = new AtomicLong();

    /** The listener can be null. */
    Reporter(Logger logger, LockListener listener) {
        this.logger = logger;
        this.listener = listener;
    }

    void log(Level level, String message) {
        submit(() -> logger.log(level, message));
    }

    void logError(String message, Throwable error) {
        submit(() -> logger.log(Level.ERROR, message, error));
    }

    void report(Consumer<LockListener> event) {
        if (listener != null) {
            submit(() -> event.accept(listener));
        }
    }

    /** Waits a moment for pending lines, because the program may be about to end. */
    void flush() {
        var flushed = new CompletableFuture<Void>();
        submit(() -> flushed.complete(null));
        Futures.awaitUninterruptibly(flushed, FLUSH_NANOS_MAX);
    }

    private void submit(Runnable call) {
        if (pending.get() >= PENDING_MAX) {
            dropped.incrementAndGet();
            return;
        }
        thread.execute(() -> deliver(call));
        pending.incrementAndGet();
    }

    private void deliver(Runnable call) {
        pending.decrementAndGet();
        try {
            call.run();
        } catch (RuntimeException e) {
            logger.log(Level.WARNING, "The program's logger or LockListener has thrown an exception", e);
        }
        long count = dropped.getAndSet(0);
        if (count > 0) {
            logger.log(
                    Level.WARNING,
                    count + " log lines and events were dropped, because the logger or LockListener is too slow: "
                            + PENDING_MAX + " were waiting for it");
        }
    }
}
