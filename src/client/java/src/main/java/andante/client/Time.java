package andante.client;

import io.grpc.Deadline;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** Tracks the deadline of a call and the pauses between its attempts. */
final class Time {
    /** The first pause between attempts. It doubles after each attempt, and jitter adds up to 100 %. */
    private static final long FIRST_PAUSE_MS = 10;
    private static final long LONGEST_PAUSE_MS = 500;
    /** An attempt gets at least this long, so that a reply that is merely slow can still arrive. */
    private static final long SHORTEST_TRY_MS = 100;

    final Deadline until;
    /** A tenth of the deadline. No retry starts when less time than this remains. */
    private final long lastMs;
    private long pauseMs = FIRST_PAUSE_MS;

    Time(Duration deadline) {
        until = Deadline.after(deadline.toNanos(), TimeUnit.NANOSECONDS);
        lastMs = deadline.toMillis() / 10;
    }

    /** Returns the timeout for one attempt. Half of the remaining time is kept for trying another node. */
    long shareMs() {
        long leftMs = until.timeRemaining(TimeUnit.MILLISECONDS);
        return Math.min(leftMs, Math.max(SHORTEST_TRY_MS, leftMs / 2));
    }

    /** Returns the wait before the next attempt, or -1 if there is no time for another one. */
    long nextPauseMs() {
        long waitMs = pauseMs + ThreadLocalRandom.current().nextLong(pauseMs);
        pauseMs = Math.min(2 * pauseMs, LONGEST_PAUSE_MS);
        return until.timeRemaining(TimeUnit.MILLISECONDS) <= Math.max(waitMs, lastMs) ? -1 : waitMs;
    }

    /** Waits before the next attempt. Returns false without waiting if there is no time for another one. */
    boolean pause() {
        long waitMs = nextPauseMs();
        if (waitMs < 0) {
            return false;
        }
        try {
            Thread.sleep(waitMs);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
        return true;
    }
}
