package andante.client;

import java.time.Duration;

/**
 * The limits of an {@link OutcomeBatcher}.
 *
 * @param batchEvents the most events in one call, up to 1,000
 * @param maxAge how long an event waits for its batch to fill. A node may then hold the batch for half a second more.
 * @param batchesInFlight the most calls at the same time, up to 64. The batcher has a thread for each.
 * @param pendingEvents the most events without a result. At this limit, {@code send} throws. A token has at most 64
 *     bytes, so this also bounds the memory, at about 300 bytes for each event.
 */
public record BatcherConfig(int batchEvents, Duration maxAge, int batchesInFlight, int pendingEvents) {
    /** Four calls of up to 500 events, an age of 10 ms, and 10,000 pending events. */
    public static final BatcherConfig DEFAULT = new BatcherConfig(500, Duration.ofMillis(10), 4, 10_000);

    /** Checks the limits. */
    public BatcherConfig {
        check("batchEvents", batchEvents, 1, Client.EVENTS_MAX);
        check("maxAge", maxAge, Duration.ZERO, Duration.ofHours(1));
        check("batchesInFlight", batchesInFlight, 1, 64);
        check("pendingEvents", pendingEvents, 1, 10_000_000);
    }

    private static <T extends Comparable<T>> void check(String name, T value, T lowest, T highest) {
        if (value.compareTo(lowest) < 0 || value.compareTo(highest) > 0) {
            throw new IllegalArgumentException(
                name + " must be from " + lowest + " to " + highest + ", but is " + value);
        }
    }
}
