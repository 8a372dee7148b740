package tenure;

import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** Pools of daemon threads. A thread ends after an idle second, so no pool needs a shutdown. */
final class Threads {
    /** For the timers and requests of sessions. Callbacks and loggers of the application never run here. */
    static final Executor SESSIONS = unbounded("tenure-session");

    /** For code of the application, which may block or throw. */
    static final Executor CALLBACKS = unbounded("tenure-callback");

    /** Work that can be started again after an interruption. */
    interface Resumable<T> {
        T resume() throws InterruptedException;
    }

    private Threads() {}

    static Executor bounded(String name, int size) {
        var pool = new ThreadPoolExecutor(size, size, 1, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), daemons(name));
        pool.allowCoreThreadTimeOut(true);
        return pool;
    }

    /** Completes the work, and then restores the interrupt status. */
    static <T> T uninterruptibly(Resumable<T> work) {
        boolean isInterrupted = Thread.interrupted();
        try {
            while (true) {
                try {
                    return work.resume();
                } catch (InterruptedException e) {
                    isInterrupted = true;
                }
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private static Executor unbounded(String name) {
        return new ThreadPoolExecutor(
                0, Integer.MAX_VALUE, 1, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons(name));
    }

    private static ThreadFactory daemons(String name) {
        return task -> {
            var thread = new Thread(null, task, name, 0, false);
            thread.setDaemon(true);
            return thread;
        };
    }
}
