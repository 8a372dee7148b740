package tenure;

import java.util.LinkedList;
import java.util.Queue;
import java.util.concurrent.Executor;

/**
 * Daemon threads that outlast any error. Those of the JDK's pools need memory even to wait, and so end when the heap is
 * full. If no thread can be started, tasks wait for one of the lasting threads.
 */
final class Workers implements Executor {
    private static final long IDLE_MILLIS_MAX = 10_000;
    private static final long ERROR_RETRY_MILLIS = 20;

    private final String name;
    private final int threadsMax;

    @SuppressWarnings("JdkObsolete") // An ArrayDeque loses its content if it fails to grow.
    private final Queue<Runnable> tasks = new LinkedList<>();

    private int lasting;
    private int threads;
    private int busy;

    Workers(String name, int threadsMax) {
        this.name = name;
        this.threadsMax = threadsMax;
    }

    Workers(String name) {
        this(name, Integer.MAX_VALUE);
    }

    /** Repeats a task until the JVM has the resources for it. */
    static void persist(Runnable task) {
        while (true) {
            try {
                task.run();
                return;
            } catch (VirtualMachineError e) {
                pause();
            }
        }
    }

    /** Waits a moment after an error, without using the heap. */
    static void pause() {
        try {
            Thread.sleep(ERROR_RETRY_MILLIS);
        } catch (InterruptedException | VirtualMachineError ignored) {
            // The caller only tries again sooner.
        }
    }

    /** Starts this many threads, and keeps them. With 0, each thread ends as soon as it has no task. */
    synchronized void keep(int count) {
        lasting = count;
        for (int missing = count - threads; missing > 0; missing--) {
            startThread();
        }
        notifyAll();
    }

    @Override
    public synchronized void execute(Runnable task) {
        tasks.add(task);
        provideThread();
    }

    /** Threads start one after the other, so that many short tasks need few of them. */
    private void provideThread() {
        if (busy < threads) {
            notify();
        } else if (threads < threadsMax) {
            startThread();
        }
    }

    private void startThread() {
        try {
            var thread = new Thread(null, this::work, name, 0, false);
            thread.setDaemon(true);
            thread.start();
            threads++;
        } catch (VirtualMachineError ignored) {
            // A thread that exists takes the task.
        }
    }

    private void work() {
        boolean isNeeded = true;
        while (isNeeded) {
            try {
                isNeeded = runNext();
            } catch (Throwable ignored) {
                // Tasks report their own errors. This one is from a logger, an interruption or a full heap.
            }
        }
    }

    private boolean runNext() throws InterruptedException {
        Runnable task = take();
        if (task == null) {
            return false;
        }
        try {
            Thread.interrupted();
            task.run();
            return true;
        } finally {
            synchronized (this) {
                busy--;
            }
        }
    }

    /** Returns null if the thread is to end. */
    private synchronized Runnable take() throws InterruptedException {
        long startNanos = System.nanoTime();
        while (tasks.isEmpty()) {
            long idleMillis = (System.nanoTime() - startNanos) / 1_000_000;
            if (lasting == 0 || (threads > lasting && idleMillis >= IDLE_MILLIS_MAX)) {
                threads--;
                return null;
            }
            wait(IDLE_MILLIS_MAX);
        }
        Runnable task = tasks.remove();
        busy++;
        if (!tasks.isEmpty()) {
            provideThread();
        }
        return task;
    }
}
