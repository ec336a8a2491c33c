package andante.client;

import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.nio.charset.StandardCharsets;

/** Limits the slates that a client sends to one overloaded node. {@code throttle.rs} in the Rust client explains the rules. */
final class Throttle {
    /** The status of a slate for which there is no room. */
    static final Status SKIPPED = Status.RESOURCE_EXHAUSTED
        .withDescription("OVERLOADED: the listener's node is overloaded, so the client did not send this call");

    private static final Metadata.Key<byte[]> DETAILS =
        Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER);
    /** The limit on the calls in flight doubles in this time. Below one, it is the share of the calls that are sent. */
    private static final double DOUBLING_NS = 500e6;
    private static final double SHARE_MIN = 1.0 / 64;

    private int inFlight;
    private long cutNs = System.nanoTime();
    private double cutLimit = Double.POSITIVE_INFINITY;
    private double credit;
    private long answeredNs = cutNs;
    private long latencyNs;

    /** Returns whether a node or this client has refused a call with the reason OVERLOADED. */
    static boolean isOverloaded(StatusRuntimeException error) {
        byte[] details = error.getTrailers() == null ? null : error.getTrailers().get(DETAILS);
        String reason = details == null ? error.getMessage() : new String(details, StandardCharsets.ISO_8859_1);
        return error.getStatus().getCode() == Status.Code.RESOURCE_EXHAUSTED && reason.contains("OVERLOADED");
    }

    /** Counts a call. Returns false instead if there is no room and it is not forced. */
    synchronized boolean begin(boolean isForced) {
        if (!isForced && !hasRoom()) {
            return false;
        }
        inFlight++;
        return true;
    }

    /** Ends a call. The error is null if it was answered. */
    synchronized void end(long begunNs, StatusRuntimeException error) {
        if (error == null) {
            answeredNs = System.nanoTime();
            latencyNs = answeredNs - begunNs;
        } else if (isOverloaded(error)) {
            answeredNs = System.nanoTime();
            cut(begunNs, SHARE_MIN);
        } else if (error.getStatus().getCode() == Status.Code.DEADLINE_EXCEEDED) {
            latencyNs = 0;
            // The listeners of a silent node should move to another one instead of losing their promotion.
            if (answeredNs - begunNs > 0) {
                cut(begunNs, 1);
            }
        }
        inFlight--;
    }

    /** Returns whether the node has been silent since a call began, although its latest slate took less time. */
    synchronized boolean mayBeFrozen(long begunNs) {
        return answeredNs - begunNs <= 0 && latencyNs < System.nanoTime() - begunNs;
    }

    private double limit() {
        return cutLimit * Math.pow(2, (System.nanoTime() - cutNs) / DOUBLING_NS);
    }

    private boolean hasRoom() {
        double limit = limit();
        if (limit >= 1 || inFlight > 0) {
            return inFlight + 1 <= limit;
        }
        credit += limit;
        boolean hasRoom = credit >= 1;
        credit %= 1;
        return hasRoom;
    }

    private void cut(long begunNs, double lowest) {
        // A call that was sent before the latest cut says nothing about the new limit.
        if (cutNs - begunNs <= 0) {
            double used = Math.min(limit(), inFlight);
            cutLimit = Math.max(lowest, used / (used < 2 ? 4 : 2));
            cutNs = System.nanoTime();
        }
    }
}
