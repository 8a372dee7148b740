package tenure;

import java.util.Map;
import java.util.concurrent.CancellationException;

/** How the run of a job has ended. The detail can be empty. */
record RunEnd(String outcome, String detail) {
    static final RunEnd NOT_BEGUN = new RunEnd("not_begun", "");
    static final RunEnd FINISHED = new RunEnd("finished", "");
    static final RunEnd FAILED = new RunEnd("failed", "");

    /** Call it on the thread of the task. The notice can be null. */
    static RunEnd of(Throwable error, Stop notice) {
        if (notice != null && notice.reason().equals("closed")) {
            return stopped("client closed");
        }
        boolean isStopped = notice != null
                || error instanceof InterruptedException
                || error instanceof CancellationException
                || Thread.currentThread().isInterrupted();
        return isStopped
                ? stopped("cancelled")
                : new RunEnd("failed", error.getClass().getName());
    }

    static RunEnd stopped(String detail) {
        return new RunEnd("stopped", detail);
    }

    Map<String, String> fields() {
        return detail.isEmpty() ? Map.of("outcome", outcome) : Map.of("outcome", outcome, "detail", detail);
    }

    /** The note that tells the server that a run under a lock with a delay has not finished. */
    String mark(String note) {
        return (outcome.equals("failed") ? outcome : "stopped, " + (detail.isEmpty() ? "not begun" : detail)) + ": "
                + note;
    }

    String describeAsUnrecorded(String name) {
        return "The run of " + name + " may not be recorded as " + outcome
                + " at the server (check with `tenure jobs`)";
    }
}
