package tenure;

import java.util.IdentityHashMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/** A value that is set once, and the futures of the application that wait for it. Safe on any thread. */
final class Notice<T> {
    private final Executor callbacks;
    /** Each future, with a second one that completes when its callbacks have returned. */
    private final IdentityHashMap<CompletableFuture<T>, CompletableFuture<Void>> subscribers = new IdentityHashMap<>(2);

    private volatile T value;
    private boolean isSent;

    Notice(Executor callbacks) {
        this.callbacks = callbacks;
    }

    /** Null until it is set. */
    T value() {
        return value;
    }

    @SuppressWarnings("FutureReturnValueIgnored") // The removal cannot fail.
    synchronized CompletableFuture<T> subscribe() {
        if (value != null) {
            return CompletableFuture.completedFuture(value);
        }
        var future = new CompletableFuture<T>();
        subscribers.put(future, new CompletableFuture<>());
        future.whenComplete((result, failure) -> unsubscribe(future));
        return future;
    }

    /** The first value counts. {@link #publish} must follow. */
    synchronized void set(T first) {
        if (value == null) {
            value = first;
        }
    }

    /** Starts the callbacks, if there is a value. Each future has a task of its own, because they may block. */
    synchronized void publish() {
        if (value != null && !isSent) {
            subscribers.forEach(this::send);
            isSent = true;
        }
    }

    /** Completes when the callbacks for its value, if it has one, have returned. */
    synchronized CompletableFuture<Void> delivery() {
        return value != null
                ? CompletableFuture.allOf(subscribers.values().toArray(CompletableFuture<?>[]::new))
                : CompletableFuture.completedFuture(null);
    }

    private void send(CompletableFuture<T> future, CompletableFuture<Void> delivered) {
        Runnable deliver = () -> {
            future.complete(value);
            delivered.complete(null);
        };
        callbacks.execute(() -> Workers.persist(deliver));
    }

    private synchronized void unsubscribe(CompletableFuture<T> future) {
        if (value == null) {
            subscribers.remove(future);
        }
    }
}
