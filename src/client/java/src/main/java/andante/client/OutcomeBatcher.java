package andante.client;

import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;

/**
 * Collects events and reports them in batches. Share one batcher between threads, and close it before the client.
 *
 * <p>An accepted event is retried until it has a final status or the batcher is closed. Events may arrive in any
 * order. They are kept only in memory. A program that ends without {@link #close()} waits up to ten seconds for them.
 *
 * <p>Batches are patient. A node may hold one for up to half a second, so that it shares log entries with other
 * reports. They are not patient while there is a backlog, and {@link #flush()} and {@link #close()} end their wait.
 */
public final class OutcomeBatcher implements AutoCloseable {
    private static final System.Logger LOG = System.getLogger("andante");
    /** No token is longer. The limit bounds the memory of an event, and keeps one event from spoiling its batch. */
    private static final int TOKEN_BYTES_MAX = 64;
    /**
     * The deadline of one report. Events that it leaves open go to the end of the queue, so that a shard without a
     * leader does not hold up the events of the other shards.
     */
    private static final Duration REPORT_WITHIN = Duration.ofSeconds(10);
    /** The pause after such a report. A refusal comes at once, and must not be repeated at full speed. */
    private static final Duration RETRY_PAUSE = Duration.ofSeconds(1);
    private static final long LOG_RETRIES_EVERY_NS = TimeUnit.MINUTES.toNanos(1);
    /** Kubernetes kills a process 30 seconds after it has asked it to stop. */
    private static final Duration CLOSE_WITHIN = Duration.ofSeconds(25);
    /** How long a client or a program that ends with an open batcher waits for its pending events. */
    static final Duration EXIT_WITHIN = Duration.ofSeconds(10);
    private static final Set<OutcomeStatus> OPEN_STATUSES =
        Set.of(OutcomeStatus.OUTCOME_STATUS_UNAVAILABLE, OutcomeStatus.OUTCOME_STATUS_UNKNOWN);
    /** These statuses show a mistake in the caller's program. */
    private static final Set<OutcomeStatus> INVALID_STATUSES =
        Set.of(OutcomeStatus.OUTCOME_STATUS_INVALID_TOKEN, OutcomeStatus.OUTCOME_STATUS_INVALID_EVENT);

    /** Too many events are pending, and the event was not accepted. Keep it and send it again later. */
    public static final class FullException extends RuntimeException {
        private static final long serialVersionUID = 1;

        private FullException(int limit) {
            super(limit + " events are pending, which is the limit pendingEvents");
        }
    }

    /** The client's call. Tests of long outages replace it. */
    interface Report {
        List<OutcomeResult> call(List<OutcomeEvent> events, Duration deadline, boolean patient);
    }

    /**
     * Events are numbered as they are accepted. A batch is known by the number of its first event.
     *
     * @param maybeApplied whether an earlier report may have counted the event
     */
    private record Item(
            long number,
            long acceptedNs,
            OutcomeEvent event,
            CompletableFuture<OutcomeResult> receipt,
            AtomicBoolean maybeApplied) {}

    private final Client client;
    private final Report report;
    private final Duration retryPause;
    private final BatcherConfig config;
    private final Thread atExit = new Thread(this::flushAtExit, "andante-exit");
    private final AtomicBoolean hasLoggedInvalid = new AtomicBoolean();

    /** Guards all fields below. */
    private final Lock lock = new ReentrantLock();
    private final Condition changed = lock.newCondition();
    private final Queue<Item> waiting = new ArrayDeque<>();
    /** The events that are waiting or in flight, by their numbers. */
    private final TreeMap<Long, Item> pending = new TreeMap<>();
    private final List<OutcomeEvent> undelivered = new ArrayList<>();
    /** The batches in flight that a node may still hold. */
    private final Set<Long> patient = new HashSet<>();
    private long accepted;
    private long flushBelow;
    private long logRetriesAtNs = System.nanoTime();
    private int blockedSenders;
    private boolean closed;

    /** Starts a batcher with {@link BatcherConfig#DEFAULT}. */
    public OutcomeBatcher(Client client) {
        this(client, BatcherConfig.DEFAULT);
    }

    /** Starts a batcher with its threads. */
    public OutcomeBatcher(Client client, BatcherConfig config) {
        this(client, config, client::report, RETRY_PAUSE);
    }

    OutcomeBatcher(Client client, BatcherConfig config, Report report, Duration retryPause) {
        this.client = client;
        this.report = report;
        this.retryPause = retryPause;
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
     * Accepts an event and returns a receipt for its result. It never waits. The event is reported even if you drop or
     * cancel the receipt. A callback on the receipt runs in the batcher's thread, so it must not wait for the batcher.
     *
     * @throws FullException if too many events are pending
     * @throws IllegalArgumentException if the token has more than 64 bytes
     * @throws IllegalStateException if the batcher is closed
     */
    public CompletableFuture<OutcomeResult> send(OutcomeEvent event) {
        if (event.getToken().size() > TOKEN_BYTES_MAX) {
            throw new IllegalArgumentException(
                "token must have at most " + TOKEN_BYTES_MAX + " bytes, but has " + event.getToken().size());
        }
        lock.lock();
        try {
            if (closed) {
                throw new IllegalStateException("the batcher is closed");
            }
            if (isFull()) {
                endWaits();
                throw new FullException(config.pendingEvents());
            }
            Item item = new Item(accepted++, System.nanoTime(), event, new CompletableFuture<>(), new AtomicBoolean());
            waiting.add(item);
            pending.put(item.number(), item);
            if (waiting.size() == 1 || isUrgent()) {
                changed.signalAll();
            }
            if (waiting.size() >= config.batchEvents() && patient.size() == config.batchesInFlight()) {
                endWaits();
            }
            return item.receipt();
        } finally {
            lock.unlock();
        }
    }

    /**
     * Like {@link #send(OutcomeEvent)}, but waits at most this long while too many events are pending. That suits a
     * caller that reads from a durable queue. The result is empty if the event was not accepted.
     */
    public Optional<CompletableFuture<OutcomeResult>> trySend(OutcomeEvent event, Duration timeout)
            throws InterruptedException {
        lock.lock();
        try {
            return waitForRoom(TimeUnit.NANOSECONDS.convert(timeout)) ? Optional.of(send(event)) : Optional.empty();
        } finally {
            lock.unlock();
        }
    }

    /** Returns the number of accepted events that have no result yet. */
    public int pendingEvents() {
        lock.lock();
        try {
            return pending.size();
        } finally {
            lock.unlock();
        }
    }

    /** Sends the waiting events at once, and waits for their results, even through an outage. An interrupt ends it. */
    public void flush() {
        lock.lock();
        try {
            long below = accepted;
            hurry(below);
            await(() -> oldestPending() >= below, Long.MAX_VALUE);
        } finally {
            lock.unlock();
        }
    }

    /** Calls {@link #close(Duration)} with 25 seconds. */
    @Override
    public void close() {
        close(CLOSE_WITHIN);
    }

    /**
     * Accepts no more events, and waits for the pending ones. An interrupt does not end the wait.
     *
     * @return the events that have no final status after the timeout. Store them and send them again later. Their
     *     number is logged to the logger {@code andante}, and their receipts get the status UNKNOWN.
     */
    public List<OutcomeEvent> close(Duration timeout) {
        List<Item> left;
        List<OutcomeEvent> events;
        lock.lock();
        try {
            closed = true;
            drain(timeout);
            left = List.copyOf(pending.values());
            left.forEach(item -> undelivered.add(item.event()));
            events = List.copyOf(undelivered);
            pending.clear();
            waiting.clear();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
        if (!left.isEmpty()) {
            LOG.log(Level.ERROR, left.size() + " outcomes were not confirmed before the batcher was closed");
        }
        OutcomeResult unknown = new Itemized.Report(false).unknown("the batcher was closed");
        left.forEach(item -> item.receipt().complete(unknown));
        client.batchers.remove(this);
        try {
            Runtime.getRuntime().removeShutdownHook(atExit);
        } catch (IllegalStateException | SecurityException e) {
            // The hook finds nothing to wait for.
        }
        return events;
    }

    /** Other hooks may still send events, so the batcher stays open. */
    private void flushAtExit() {
        lock.lock();
        try {
            drain(EXIT_WITHIN);
            if (!pending.isEmpty()) {
                // The logging framework's own hook may have closed its handlers by now.
                System.err.println(
                    "andante: " + pending.size() + " outcomes were not confirmed before the program ended");
            }
        } finally {
            lock.unlock();
        }
    }

    /** Waits until no event is pending. Programs often end on an interrupted thread, and that must not cost plays. */
    private void drain(Duration timeout) {
        hurry(Long.MAX_VALUE);
        long beganNs = System.nanoTime();
        boolean wasInterrupted = false;
        do {
            await(pending::isEmpty, TimeUnit.NANOSECONDS.convert(timeout) - (System.nanoTime() - beganNs));
            wasInterrupted |= Thread.interrupted();
        } while (!pending.isEmpty() && System.nanoTime() - beganNs < TimeUnit.NANOSECONDS.convert(timeout));
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Makes the events below this number urgent. */
    private void hurry(long below) {
        flushBelow = Math.max(flushBelow, below);
        changed.signalAll();
        endWaits();
    }

    /** Waits for a condition, a timeout or an interrupt. The caller holds the lock. */
    private void await(BooleanSupplier condition, long timeoutNs) {
        long leftNs = timeoutNs;
        try {
            while (!condition.getAsBoolean() && leftNs > 0) {
                leftNs = changed.awaitNanos(leftNs);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private boolean waitForRoom(long timeoutNs) throws InterruptedException {
        long leftNs = timeoutNs;
        while (!closed && isFull()) {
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
            finish(batch, resolve(batch));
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
            if (!waiting.isEmpty() && !isUrgent() && blockedSenders == 0) {
                patient.add(waiting.element().number());
            }
            while (!waiting.isEmpty() && batch.size() < config.batchEvents()) {
                batch.add(waiting.remove());
            }
            return batch;
        } finally {
            lock.unlock();
        }
    }

    /** Reports a batch once, and returns the events that still lack a final status. */
    private List<Item> resolve(List<Item> batch) {
        List<OutcomeResult> results;
        try {
            results = report.call(batch.stream().map(Item::event).toList(), REPORT_WITHIN, isPatient(batch));
        } catch (RuntimeException | Error e) {
            // Other refusals can end, for example when an expired access token is renewed.
            if (e instanceof StatusRuntimeException refusal
                    && refusal.getStatus().getCode() != Status.Code.INVALID_ARGUMENT) {
                batch.forEach(item -> item.maybeApplied().set(true));
                logRetry(e.getMessage());
                return batch;
            }
            // Callers may ignore their receipts, so the log must show that events were not counted.
            LOG.log(Level.ERROR, batch.size() + " outcomes could not be reported: " + e.getMessage());
            batch.forEach(item -> item.receipt().completeExceptionally(e));
            return List.of();
        }
        List<Item> open = new ArrayList<>();
        for (int i = 0; i < batch.size(); i++) {
            Item item = batch.get(i);
            OutcomeResult result = results.get(i);
            if (OPEN_STATUSES.contains(result.getStatus())) {
                if (result.getStatus() == OutcomeStatus.OUTCOME_STATUS_UNKNOWN) {
                    item.maybeApplied().set(true);
                }
                logRetry(result.getDetail());
                open.add(item);
                continue;
            }
            if (INVALID_STATUSES.contains(result.getStatus()) && !hasLoggedInvalid.getAndSet(true)) {
                String problem = "an outcome got " + result.getStatus() + ", and only the first is logged: ";
                LOG.log(Level.ERROR, problem + result.getDetail());
            }
            item.receipt().complete(item.maybeApplied().get() ? result.toBuilder().setRetried(true).build() : result);
        }
        return open;
    }

    private void logRetry(String cause) {
        lock.lock();
        try {
            if (!pending.isEmpty() && System.nanoTime() - logRetriesAtNs >= 0) {
                logRetriesAtNs = System.nanoTime() + LOG_RETRIES_EVERY_NS;
                LOG.log(Level.WARNING, pending.size() + " outcomes are pending and will be retried: " + cause);
            }
        } finally {
            lock.unlock();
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

    /** Forgets the events that have a result, and queues the open ones again after a pause. */
    private void finish(List<Item> batch, List<Item> open) {
        Set<Long> stillOpen = new HashSet<>();
        open.forEach(item -> stillOpen.add(item.number()));
        lock.lock();
        try {
            patient.remove(batch.get(0).number());
            for (Item item : batch) {
                if (!stillOpen.contains(item.number())) {
                    pending.remove(item.number());
                }
            }
            changed.signalAll();
            if (!open.isEmpty()) {
                await(pending::isEmpty, retryPause.toNanos());
                // Closing may have given these events up.
                open.stream().filter(item -> pending.containsKey(item.number())).forEach(waiting::add);
            }
        } finally {
            lock.unlock();
        }
    }

    private boolean isFull() {
        return pending.size() >= config.pendingEvents();
    }

    /** Returns whether the waiting events should be sent without waiting for more. */
    private boolean isUrgent() {
        return waiting.size() >= config.batchEvents() || isFull() || oldestPending() < flushBelow;
    }

    private long dueInNs() {
        return config.maxAge().toNanos() - (System.nanoTime() - waiting.element().acceptedNs());
    }

    private long oldestPending() {
        return pending.isEmpty() ? Long.MAX_VALUE : pending.firstKey();
    }
}
