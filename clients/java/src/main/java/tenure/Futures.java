package tenure;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/** Lets callers wait for results of the client's threads. These fail only with a {@link TenureException}. */
final class Futures {
    private Futures() {}

    static <T> T get(CompletableFuture<T> future) throws InterruptedException {
        try {
            return future.get();
        } catch (ExecutionException e) {
            throw withStackOfCaller(e.getCause());
        }
    }

    /** Keeps the interrupt status. */
    static <T> T join(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException e) {
            throw withStackOfCaller(e.getCause());
        }
    }

    /** Returns whether the future has completed in time. Keeps the interrupt status. */
    static boolean awaitUninterruptibly(CompletableFuture<?> future, long limitNanos) {
        long deadlineNanos = System.nanoTime() + limitNanos;
        boolean isInterrupted = false;
        while (!future.isDone()) {
            try {
                future.get(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                isInterrupted = true;
            } catch (ExecutionException | TimeoutException e) {
                break;
            }
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
        return future.isDone();
    }

    /**
     * Returns a future for the application, whose callbacks run on the executor.
     *
     * @param unwanted gets the result if the application has cancelled or completed that future before
     */
    @SuppressWarnings("FutureReturnValueIgnored") // The returned future has the result.
    static <T> CompletableFuture<T> relay(CompletableFuture<T> source, Executor executor, Consumer<T> unwanted) {
        var target = new CompletableFuture<T>();
        Runnable deliver = () -> {
            try {
                T result = source.join();
                if (!target.complete(result)) {
                    unwanted.accept(result);
                }
            } catch (CompletionException e) {
                target.completeExceptionally(e.getCause());
            }
        };
        source.whenComplete((result, failure) -> executor.execute(deliver));
        return target;
    }

    private static TenureException withStackOfCaller(Throwable failure) {
        return (TenureException) failure.fillInStackTrace();
    }
}
