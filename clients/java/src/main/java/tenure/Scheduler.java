package tenure;

import java.util.Comparator;
import java.util.NavigableSet;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;

/**
 * The timers of a client. Its monitor guards the client's state: timers and the handlers of responses run inside it,
 * and none of them blocks or calls the application. They run again after an {@link OutOfMemoryError}, so each must be
 * safe to repeat.
 */
final class Scheduler {
    /** A task and its time. */
    final class Timer {
        private final long number = ++timerCount;
        private final long dueNanos;
        private final Runnable task;

        private Timer(long dueNanos, Runnable task) {
            this.dueNanos = dueNanos;
            this.task = task;
        }
    }

    final Workers thread = new Workers("tenure-timer", 1);
    private final Reporter reporter;
    private final long startNanos = System.nanoTime();
    private final NavigableSet<Timer> timers = new TreeSet<>(
            Comparator.<Timer>comparingLong(timer -> timer.dueNanos).thenComparingLong(timer -> timer.number));
    private long timerCount;
    private boolean isRunning;

    Scheduler(Reporter reporter) {
        this.reporter = reporter;
    }

    synchronized Timer after(long delayNanos, Runnable task) {
        if (!isRunning) {
            thread.execute(this::runTimers);
            isRunning = true;
        }
        var timer = new Timer(elapsedNanos() + delayNanos, task);
        timers.add(timer);
        if (timers.first() == timer) {
            notifyAll();
        }
        return timer;
    }

    /** Accepts null, and a timer that has run. */
    synchronized void cancel(Timer timer) {
        if (timer != null && timers.remove(timer) && timers.isEmpty()) {
            notifyAll();
        }
    }

    /** Runs a task inside the monitor, and logs a bug in it. */
    synchronized void run(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | LinkageError e) {
            reporter.logError("An internal task of the Tenure client has failed. This may be a bug", e);
        }
    }

    private void runTimers() {
        boolean hasMore = true;
        while (hasMore) {
            try {
                hasMore = advance();
            } catch (Throwable e) {
                Workers.pause();
            }
        }
    }

    /** Runs the first timer or waits for it. Returns false if there is none. */
    private synchronized boolean advance() throws InterruptedException {
        isRunning = !timers.isEmpty();
        if (!isRunning) {
            return false;
        }
        long leftNanos = timers.first().dueNanos - elapsedNanos();
        if (leftNanos > 0) {
            TimeUnit.NANOSECONDS.timedWait(this, leftNanos);
        } else {
            Timer due = timers.first();
            run(due.task);
            timers.remove(due);
        }
        return true;
    }

    private long elapsedNanos() {
        return System.nanoTime() - startNanos;
    }
}
