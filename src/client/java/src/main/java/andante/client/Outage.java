package andante.client;

import io.grpc.StatusRuntimeException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;

/**
 * Lets slates fail at once while the cluster is down. This is a circuit breaker whose probes run in the
 * background, so that no listener waits for one.
 */
final class Outage {
    /** The pause between two probes. It bounds the load on a cluster that is recovering. */
    private static final long PROBE_PAUSE_MS = 250;

    private final AtomicReference<StatusRuntimeException> cause = new AtomicReference<>();

    /** During an outage, throws an error with the status of the call that began it. */
    void check() {
        StatusRuntimeException error = cause.get();
        if (error != null) {
            throw error.getStatus().asRuntimeException(error.getTrailers());
        }
    }

    /** Begins an outage unless there is one. It ends when the probe returns true. */
    void begin(StatusRuntimeException error, BooleanSupplier probe) {
        if (!cause.compareAndSet(null, error)) {
            return;
        }
        Thread thread = new Thread(() -> {
            try {
                while (!probe.getAsBoolean()) {
                    Thread.sleep(PROBE_PAUSE_MS);
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            } finally {
                cause.set(null);
            }
        }, "andante-probe");
        thread.setDaemon(true);
        thread.start();
    }
}
