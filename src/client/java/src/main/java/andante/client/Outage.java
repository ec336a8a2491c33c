package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.SlateServiceGrpc;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Lets slates fail at once while the cluster is down. This is a circuit breaker whose probes run in the
 * background, so that no listener waits for one.
 *
 * <p>An ordinary call that gets no answer begins an outage. A call with added headers, a short deadline or a huge request
 * may have caused its own failure, so the outage then begins only if a probe fails too. Any answer ends the outage.
 */
final class Outage {
    /** The pause between two rounds of probes. It bounds the load on a cluster that is recovering. */
    private static final long PROBE_PAUSE_MS = 250;
    /** A call with a shorter deadline may fail on a healthy cluster. */
    private static final Duration ORDINARY_DEADLINE = Duration.ofMillis(250);
    /** No valid request is larger. */
    private static final int ORDINARY_BYTES_MAX = 128 << 10;

    /** The client without added headers. */
    private final Client plain;
    /** The latest client with headers that the outage has turned away. A proxy may need them to route a probe. */
    private final AtomicReference<Client> route = new AtomicReference<>();
    /** The error of the first call that has failed since the latest answer, or null. */
    private volatile StatusRuntimeException cause;
    private volatile boolean isDown;
    private boolean isProbing;

    Outage(Client plain) {
        this.plain = plain;
    }

    /** During an outage, throws an error with the status of the call that began it. */
    void check(Client caller) {
        StatusRuntimeException error = cause;
        if (error != null && isDown) {
            if (caller != plain) {
                route.set(caller);
            }
            throw error.getStatus().asRuntimeException(error.getTrailers());
        }
    }

    /** Ends the outage, or the suspicion of one. */
    void recordAnswer() {
        if (cause != null) {
            synchronized (this) {
                cause = null;
                isDown = false;
            }
        }
    }

    /** Notes a call without an answer, and starts the probes. They get at least the call's default deadline. */
    synchronized void recordFailure(
            Client caller, StatusRuntimeException error, BuildSlateRequest request, Duration deadline) {
        if (Throttle.isOverloaded(error)) {
            recordAnswer();
            return;
        }
        if (!Client.REPEATED.contains(error.getStatus().getCode())) {
            return;
        }
        if (cause == null) {
            cause = error;
        }
        boolean isSmall = request.getSerializedSize() <= ORDINARY_BYTES_MAX;
        if (!isProbing) {
            Duration probeDeadline = Collections.max(List.of(deadline, Client.SLATE_DEADLINE));
            // The surface or the market may be what makes a request huge.
            BuildSlateRequest slate = isSmall ? probe(request.getSurface(), request.getMarket()) : probe("probe", "ZZ");
            Thread thread = new Thread(() -> probeUntilAnswered(slate, probeDeadline), "andante-probe");
            thread.setDaemon(true);
            thread.start();
            isProbing = true;
        }
        boolean hadTime = deadline.compareTo(ORDINARY_DEADLINE) >= 0 && !isCutShort();
        if (caller == plain && hadTime && isSmall) {
            isDown = true;
        }
    }

    /** Returns whether the caller's thread or its gRPC context has ended the call. */
    private static boolean isCutShort() {
        Deadline inherited = Context.current().getDeadline();
        return Context.current().isCancelled()
            || (inherited != null && inherited.isExpired())
            || Thread.currentThread().isInterrupted();
    }

    /** Returns the smallest slate of a surface and market. It has no room for a promoted track. */
    private static BuildSlateRequest probe(String surface, String market) {
        return BuildSlateRequest.newBuilder()
            .setListenerId("probe")
            .setSurface(surface)
            .setMarket(market)
            .addTrackIds("a")
            .addRelevances(1)
            .setSlateLength(1)
            .build();
    }

    private void probeUntilAnswered(BuildSlateRequest slate, Duration deadline) {
        try {
            while (cause != null && !plain.isClosed() && !isAnswered(plain, slate, deadline)) {
                synchronized (this) {
                    isDown = cause != null;
                }
                Client routed = route.getAndSet(null);
                if (routed != null && isAnswered(routed, slate, deadline)) {
                    return;
                }
                Thread.sleep(PROBE_PAUSE_MS);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            synchronized (this) {
                recordAnswer();
                route.set(null);
                isProbing = false;
            }
        }
    }

    private static boolean isAnswered(Client client, BuildSlateRequest slate, Duration deadline) {
        try {
            SlateServiceGrpc.newBlockingStub(client.channel())
                .withWaitForReady()
                .withDeadlineAfter(deadline.toMillis(), TimeUnit.MILLISECONDS)
                .buildSlate(slate);
            return true;
        } catch (StatusRuntimeException e) {
            // A refusal is an answer too. Every node has this method, so UNIMPLEMENTED comes from a proxy.
            Status.Code code = e.getStatus().getCode();
            return Throttle.isOverloaded(e) || (!Client.REPEATED.contains(code) && code != Status.Code.UNIMPLEMENTED);
        }
    }
}
