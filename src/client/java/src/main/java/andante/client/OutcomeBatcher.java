package andante.client;

import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Collects events and reports them in batches. Share one batcher between threads, and close it before the client.
 *
 * <p>An accepted event is retried until it has a final status or its deadline has passed. Events may arrive in any
 * order. They are kept only in memory. A program that ends without {@link #close()} waits up to ten seconds for them.
 *
 * <p>Batches are patient. A node may hold one for up to half a second, so that it shares log entries with other
 * reports. They are not patient while there is a backlog, and {@link #flush()} and {@link #close()} end their wait.
 */
public final class OutcomeBatcher implements AutoCloseable {
    private static final System.Logger LOG = System.getLogger("andante");
    /** No token is longer. The limit bounds the memory of an event, and keeps one event from spoiling its batch. */
    private static final int TOKEN_BYTES_MAX = 64;
    /** A batch gets this much time even if its events have used up their deadline while they waited. */
    private static final long SHORTEST_REPORT_NS = TimeUnit.SECONDS.toNanos(1);
    /** How long a program that ends with an open batcher waits for its pending events. */
    private static final long EXIT_WITHIN_NS = TimeUnit.SECONDS.toNanos(10);
    private static final Set<OutcomeStatus> OPEN_STATUSES =
        Set.of(OutcomeStatus.OUTCOME_STATUS_UNAVAILABLE, OutcomeStatus.OUTCOME_STATUS_UNKNOWN);
    /** These statuses show a mistake in the caller's program. */
    private static final Set<OutcomeStatus> INVALID_STATUSES =
        Set.of(OutcomeStatus.OUTCOME_STATUS_INVALID_TOKEN, OutcomeStatus.OUTCOME_STATUS_INVALID_EVENT);

    /** Events are numbered as they are accepted. A batch is known by the number of its first event. */
    private record Item(long number, long acceptedNs, OutcomeEvent event, CompletableFuture<OutcomeResult> receipt) {}

    private final Client client;
    private final BatcherConfig config;
    private final Thread atExit = new Thread(this::flushAtExit, "andante-exit");
    private final AtomicBoolean hasLoggedInvalid = new AtomicBoolean();

    /** Guards all fields below. */
    private final Lock lock = new ReentrantLock();
    private final Condition changed = lock.newCondition();
    private final Queue<Item> waiting = new ArrayDeque<>();
    private final TreeSet<Long> inFlight = new TreeSet<>();
    /** The batches in flight that a node may still hold. */
    private final Set<Long> patient = new HashSet<>();
    private long accepted;
    private long flushBelow;
    private int pending;
    private int blockedSenders;
    private boolean closed;

    /** Starts a batcher with {@link BatcherConfig#DEFAULT}. */
    public OutcomeBatcher(Client client) {
        this(client, BatcherConfig.DEFAULT);
    }

    /** Starts a batcher with its threads. */
    public OutcomeBatcher(Client client, BatcherConfig config) {
        this.client = client;
        this.config = config;
        for (int i = 0; i < config.batchesInFlight(); i++) {
            Thread thread = new Thread(this::work, "andante-outcomes");
            thread.setDaemon(true);
            thread.start();
        }
        client.batchers.add(this);
        try {
            Runtime.getRuntime().addShutdownHook(atExit);
        } catch (IllegalStateException | SecurityException e) {
            // The program is already ending, or may not add hooks. Only close waits for the events then.
        }
    }

    /**
     * Accepts an event and returns a receipt for its result. It waits while too many events are pending. The event is
     * reported even if you drop or cancel the receipt.
     *
     * <p>If the result's status is UNAVAILABLE or UNKNOWN, the deadline has passed, and you should send the event again
     * later. If a node refuses the whole batch, the receipt fails with the error. Both cases are also logged to the
     * logger {@code andante}. A callback on the receipt runs in the batcher's thread, so it must not wait for the
     * batcher.
     *
     * @throws IllegalArgumentException if the token has more than 64 bytes
     * @throws IllegalStateException if the batcher is closed
     * @throws InterruptedException if the thread is interrupted while it waits. The event was not accepted.
     */
    public CompletableFuture<OutcomeResult> send(OutcomeEvent event) throws InterruptedException {
        return add(event, Long.MAX_VALUE).orElseThrow();
    }

    /**
     * Like {@link #send(OutcomeEvent)}, but waits at most this long. The result is empty if the event was not accepted.
     * Keep the event then, and send it again later.
     */
    public Optional<CompletableFuture<OutcomeResult>> trySend(OutcomeEvent event, Duration timeout)
            throws InterruptedException {
        return add(event, TimeUnit.NANOSECONDS.convert(timeout));
    }

    /** Returns the number of accepted events that have no result yet. */
    public int pendingEvents() {
        lock.lock();
        try {
            return pending;
        } finally {
            lock.unlock();
        }
    }

    /**
     * Sends the waiting events at once, and returns when all events accepted so far have results. An interrupt does not
     * end the wait, but the events' deadline bounds it.
     */
    public void flush() {
        lock.lock();
        try {
            long below = accepted;
            flushBelow = below;
            changed.signalAll();
            endWaits();
            while (oldestPending() < below) {
                changed.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }

    /** Accepts no more events, and returns when all events have results. */
    @Override
    public void close() {
        lock.lock();
        try {
            closed = true;
            flush();
        } finally {
            lock.unlock();
        }
        client.batchers.remove(this);
        try {
            Runtime.getRuntime().removeShutdownHook(atExit);
        } catch (IllegalStateException | SecurityException e) {
            // The hook finds nothing to wait for.
        }
    }

    private void flushAtExit() {
        flushBriefly();
        int left = pendingEvents();
        if (left > 0) {
            // The logging framework's own hook may have closed its handlers by now.
            System.err.println("andante: " + left + " outcomes were not confirmed before the program ended");
        }
    }

    /** Flushes before the client or the program ends. Other hooks may still send events, so the batcher stays open. */
    void flushBriefly() {
        lock.lock();
        try {
            flushBelow = Long.MAX_VALUE;
            changed.signalAll();
            endWaits();
            long leftNs = EXIT_WITHIN_NS;
            while (pending > 0 && leftNs > 0) {
                leftNs = changed.awaitNanos(leftNs);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            lock.unlock();
        }
    }

    private Optional<CompletableFuture<OutcomeResult>> add(OutcomeEvent event, long timeoutNs)
            throws InterruptedException {
        if (event.getToken().size() > TOKEN_BYTES_MAX) {
            throw new IllegalArgumentException(
                "token must have at most " + TOKEN_BYTES_MAX + " bytes, but has " + event.getToken().size());
        }
        lock.lock();
        try {
            if (!waitForRoom(timeoutNs)) {
                return Optional.empty();
            }
            if (closed) {
                throw new IllegalStateException("the batcher is closed");
            }
            Item item = new Item(accepted++, System.nanoTime(), event, new CompletableFuture<>());
            waiting.add(item);
            pending++;
            if (waiting.size() == 1 || isUrgent()) {
                changed.signalAll();
            }
            if (waiting.size() >= config.batchEvents() && patient.size() == config.batchesInFlight()) {
                endWaits();
            }
            return Optional.of(item.receipt());
        } finally {
            lock.unlock();
        }
    }

    private boolean waitForRoom(long timeoutNs) throws InterruptedException {
        long leftNs = timeoutNs;
        while (!closed && pending >= config.pendingEvents()) {
            endWaits();
            if (leftNs <= 0) {
                return false;
            }
            blockedSenders++;
            try {
                leftNs = changed.awaitNanos(leftNs);
            } finally {
                blockedSenders--;
            }
        }
        return true;
    }

    private void endWaits() {
        if (!patient.isEmpty()) {
            patient.clear();
            client.endWaits();
        }
    }

    /** Reports one batch after the other until the batcher is closed. */
    private void work() {
        for (List<Item> batch = take(); !batch.isEmpty(); batch = take()) {
            try {
                resolve(batch);
            } finally {
                finish(batch);
            }
        }
    }

    /** Waits until a batch is due. The result is empty once the batcher is closed and no event is waiting. */
    private List<Item> take() {
        lock.lock();
        try {
            while (waiting.isEmpty() ? !closed : !isUrgent() && dueInNs() > 0) {
                try {
                    changed.awaitNanos(waiting.isEmpty() ? Long.MAX_VALUE : dueInNs());
                } catch (InterruptedException e) {
                    // Only close ends a worker, because the accepted events would otherwise be lost.
                }
            }
            List<Item> batch = new ArrayList<>();
            if (!waiting.isEmpty()) {
                inFlight.add(waiting.element().number());
                if (!isUrgent() && blockedSenders == 0) {
                    patient.add(waiting.element().number());
                }
            }
            while (!waiting.isEmpty() && batch.size() < config.batchEvents()) {
                batch.add(waiting.remove());
            }
            return batch;
        } finally {
            lock.unlock();
        }
    }

    private void resolve(List<Item> batch) {
        long deadlineNs = config.deadline().toNanos();
        long waitedNs = System.nanoTime() - batch.get(batch.size() - 1).acceptedNs();
        Duration left = Duration.ofNanos(Math.max(deadlineNs - waitedNs, Math.min(deadlineNs, SHORTEST_REPORT_NS)));
        List<OutcomeResult> results;
        try {
            results = client.report(batch.stream().map(Item::event).toList(), left, isPatient(batch));
        } catch (RuntimeException | Error e) {
            // Callers may ignore their receipts, so the log must show that events were not counted.
            LOG.log(Level.ERROR, batch.size() + " outcomes could not be reported: " + e.getMessage());
            batch.forEach(item -> item.receipt().completeExceptionally(e));
            return;
        }
        List<OutcomeResult> open = results.stream().filter(r -> OPEN_STATUSES.contains(r.getStatus())).toList();
        if (!open.isEmpty()) {
            LOG.log(Level.ERROR, open.size() + " outcomes got no final status in time: " + open.get(0).getDetail());
        }
        for (OutcomeResult result : results) {
            if (INVALID_STATUSES.contains(result.getStatus()) && !hasLoggedInvalid.getAndSet(true)) {
                String problem = "an outcome got " + result.getStatus() + ", and only the first is logged: ";
                LOG.log(Level.ERROR, problem + result.getDetail());
            }
        }
        for (int i = 0; i < batch.size(); i++) {
            batch.get(i).receipt().complete(results.get(i));
        }
    }

    private boolean isPatient(List<Item> batch) {
        lock.lock();
        try {
            return patient.contains(batch.get(0).number());
        } finally {
            lock.unlock();
        }
    }

    private void finish(List<Item> batch) {
        lock.lock();
        try {
            inFlight.remove(batch.get(0).number());
            patient.remove(batch.get(0).number());
            pending -= batch.size();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /** Returns whether the waiting events should be sent without waiting for more. */
    private boolean isUrgent() {
        boolean isFull = waiting.size() >= config.batchEvents() || pending >= config.pendingEvents();
        return isFull || waiting.element().number() < flushBelow;
    }

    private long dueInNs() {
        return config.maxAge().toNanos() - (System.nanoTime() - waiting.element().acceptedNs());
    }

    private long oldestPending() {
        if (!inFlight.isEmpty()) {
            return inFlight.first();
        }
        return waiting.isEmpty() ? Long.MAX_VALUE : waiting.element().number();
    }
}
