package tenure;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/**
 * One call that acquires a lock, on the caller's thread. Its progress is in fields, so that it can continue after an
 * interruption with its position in the queue.
 */
final class Acquisition {
    /** Short enough to leave a silent node behind a load balancer. */
    private static final long HOLD_NANOS = TimeUnit.SECONDS.toNanos(5);

    private static final long POLL_NANOS = TimeUnit.SECONDS.toNanos(1);
    private static final long RECHECK_NANOS = TimeUnit.MILLISECONDS.toNanos(20);
    private static final long WAIT_NANOS_MAX = TimeUnit.HOURS.toNanos(24);

    private final Client client;
    private final String name;
    private final LockOptions options;
    private final long endOfWaitNanos;
    private final long deadlineNanos;
    private String ownerPrefix = "";
    /** Without the prefix. */
    private String owner;

    private int restarts;

    // The current request. Each is null while the request does not have it.
    private Slots.Ticket turn;
    private Slots.Ticket slot;
    private Session session;
    private String requestForm;
    private Call call;

    Acquisition(Client client, String name, long waitNanos, LockOptions options) {
        this.client = client;
        this.name = Arguments.name(name);
        this.options = Objects.requireNonNull(options, "options");
        endOfWaitNanos = System.nanoTime() + waitNanos;
        deadlineNanos = endOfWaitNanos + client.servers.retryNanos;
        client.requireOpen();
        owner = chooseOwner();
    }

    /** Marks the wait as that of a standby, which raises no alert however long it takes. */
    Acquisition asCandidate() {
        ownerPrefix = "candidate-";
        return this;
    }

    /** Marks the grant as the run of a scheduled job. */
    Acquisition asRun() {
        ownerPrefix = "once-";
        return this;
    }

    Grant run() throws InterruptedException {
        try {
            return resume();
        } finally {
            finishRequest();
        }
    }

    Grant runUninterruptibly() {
        try {
            return Threads.uninterruptibly(this::resume);
        } finally {
            finishRequest();
        }
    }

    /** Returns nothing if others hold the lock. */
    Optional<Grant> tryUninterruptibly() {
        try {
            return Optional.of(runUninterruptibly());
        } catch (LockHeldException e) {
            return Optional.empty();
        }
    }

    /** The server finds deadlocks between owners, so the locks of one thread share one. */
    private String chooseOwner() {
        Map<String, Grant> open = grantsOfThread();
        if (open.containsKey(name)) {
            throw new RejectedException("already_held", "this thread holds " + name + " already; asLock is reentrant");
        } else if (options.outer != null) {
            return newOwner();
        }
        return open.values().stream().findAny().map(grant -> grant.owner).orElseGet(this::newOwner);
    }

    /**
     * The prefix of a candidate or a run applies to one lock only. Where it makes the owners of one thread differ, the
     * request names the latest other grant as the one that waits for it.
     */
    private String linkToOtherOwner() {
        Grant latest = null;
        Map<String, Grant> open = grantsOfThread();
        for (Grant grant : ownerPrefix.isEmpty() ? client.prefixedGrants : open.values()) {
            boolean isOther = grant.equals(open.get(grant.name())) && !grant.ownerPrefix.equals(ownerPrefix);
            if (isOther && grant.isValid() && (latest == null || grant.grantedNanos - latest.grantedNanos > 0)) {
                latest = grant;
            }
        }
        return latest == null || options.outer != null ? "" : Call.field("under", latest.lease);
    }

    private Map<String, Grant> grantsOfThread() {
        return options.isIndependent ? Map.of() : client.grantsOfThreads.getOrDefault(Thread.currentThread(), Map.of());
    }

    private String newOwner() {
        return "java-" + client.owners.incrementAndGet();
    }

    private Grant resume() throws InterruptedException {
        while (true) {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            client.requireOpen();
            if (call == null) {
                beginRequest();
            }
            Response response = send();
            if (response.text("code").equals("waiting")) {
                keepWaiting();
                continue;
            }
            leaveTurn();
            if (response.isSuccess()) {
                var grant = new Grant(client, session, name, ownerPrefix, owner, response);
                if (accept(grant)) {
                    return grant;
                }
            } else {
                handleRejection(response);
            }
            restart();
        }
    }

    private void restart() throws InterruptedException {
        finishRequest();
        client.requireOpen();
        if (restarts > 0 && deadlineNanos - System.nanoTime() <= 0) {
            throw new UnavailableException("each request for " + name + " has ended without a grant", null);
        }
        NANOSECONDS.sleep(Call.backoffNanos(restarts++));
    }

    private void beginRequest() throws InterruptedException {
        if (turn == null && waitLeftNanos() > 0) {
            turn = new Slots.Ticket();
            client.turns.compute(name, (key, slots) -> (slots == null ? new Slots(1) : slots).enter(turn));
        }
        if (turn != null && !turn.await(deadlineNanos - System.nanoTime())) {
            throw new UnavailableException("earlier requests for " + name + " have no response", null);
        }
        session = client.session(deadlineNanos);
        requestForm = session.form + Call.field("name", name) + "&request_id=" + session.beginAcquire();
        String wait = Call.seconds(Math.min(waitLeftNanos(), WAIT_NANOS_MAX));
        String ownership = "&owner=" + ownerPrefix + owner + linkToOtherOwner();
        String form = requestForm + ownership + "&wait=" + wait + options.form(client.note);
        call = new Call(client.servers, "/v1/acquire", form, deadlineNanos);
    }

    /** The first request only enters the queue. Then the oldest waiters have long polls, and the others short ones. */
    private Response send() throws InterruptedException {
        if (slot == null) {
            return call.send(client.firstRequests, "&hold=0", 0);
        } else if (!slot.await(Math.min(POLL_NANOS, waitLeftNanos() + RECHECK_NANOS))) {
            var poll = new Slots.Ticket();
            client.polls.enter(poll);
            try {
                // A waiter that has become one of the oldest must not stay behind the polls of the others.
                if (!poll.awaitEither(slot, Math.max(deadlineNanos - System.nanoTime(), POLL_NANOS))) {
                    throw new OutcomeUnknownException("earlier requests have no response", null);
                } else if (!slot.isServed) {
                    return call.send(client.unlimited, "&hold=0", 0);
                }
            } finally {
                client.polls.leave(poll);
            }
        }
        long holdNanos = Math.min(HOLD_NANOS, waitLeftNanos() + POLL_NANOS);
        return call.send(client.unlimited, "&hold=" + Call.seconds(holdNanos), holdNanos);
    }

    private void keepWaiting() {
        // The wait at the server ends later than the caller's if the request has arrived late.
        if (System.nanoTime() - endOfWaitNanos > POLL_NANOS) {
            throw new LockHeldException("timed_out", name + " is still held", List.of());
        } else if (slot == null) {
            slot = new Slots.Ticket();
            client.heldRequests.enter(slot);
            leaveTurn();
        }
    }

    /** Returns false if the grant is over. While the session is not valid, the next keep-alive decides. */
    private boolean accept(Grant grant) throws InterruptedException {
        while (!session.add(grant)) {
            if (session.isOver(grant)) {
                return false;
            } else if (deadlineNanos - System.nanoTime() <= 0) {
                throw new OutcomeUnknownException("the session cannot be renewed", null);
            }
            NANOSECONDS.sleep(RECHECK_NANOS);
        }
        call = null;
        if (!options.isIndependent) {
            grant.bindToThread();
        }
        return true;
    }

    /** Throws the rejection unless a new request can succeed. */
    private void handleRejection(Response response) {
        switch (response.text("code")) {
            case "session_ended" -> session.end(response);
            // An earlier grant of this thread is still being released in the background.
            case "already_held" -> owner = newOwner();
            case "request_finished", "lost" -> call = null;
            case "timed_out" -> {
                call = null;
                if (waitLeftNanos() < POLL_NANOS) {
                    throw response.toException();
                }
            }
            default -> throw response.toException();
        }
    }

    /** Gives back what the request has, and cancels it unless it is known to be over or has become a grant. */
    private void finishRequest() {
        leaveTurn();
        if (slot != null) {
            client.heldRequests.leave(slot);
        }
        if (call != null && call.mayHaveRun()) {
            client.releaseInBackground(session, requestForm);
        }
        if (session != null) {
            session.finishAcquire();
        }
        slot = null;
        call = null;
        session = null;
    }

    private void leaveTurn() {
        if (turn != null) {
            client.turns.compute(name, (key, slots) -> slots.leave(turn) ? null : slots);
            turn = null;
        }
    }

    private long waitLeftNanos() {
        return Math.max(endOfWaitNanos - System.nanoTime(), 0);
    }
}
