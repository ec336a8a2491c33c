package andante.client;

import andante.v1.OutcomeEvent;
import andante.v1.OutcomeKind;
import com.google.protobuf.ByteString;
import java.time.Duration;

/**
 * Events for an {@link OutcomeBatcher} or {@link Client#report(java.util.List)}. Each method takes a placement's token.
 *
 * <p>End every placement with {@link #played}, {@link #skipped} or {@link #notUsed}. Otherwise the money of a placement
 * that does not bill stays reserved until its token expires.
 */
public final class Events {
    private Events() {}

    /** The track was shown to the listener or started playing. */
    public static OutcomeEvent impression(ByteString token) {
        return event(token, OutcomeKind.OUTCOME_KIND_IMPRESSION, Duration.ZERO).build();
    }

    /** The track is still playing. This bills a stream as soon as the play is long enough. */
    public static OutcomeEvent playing(ByteString token, Duration soFar) {
        return event(token, OutcomeKind.OUTCOME_KIND_STREAM, soFar).build();
    }

    /** The play is over. This is its last report, so the money is freed at once if the play does not bill. */
    public static OutcomeEvent played(ByteString token, Duration total) {
        return event(token, OutcomeKind.OUTCOME_KIND_STREAM, total).setLast(true).build();
    }

    /** The listener ended the play with a skip. This is its last report. A long enough play still bills. */
    public static OutcomeEvent skipped(ByteString token, Duration total) {
        return event(token, OutcomeKind.OUTCOME_KIND_SKIP, total).setLast(true).build();
    }

    /** The listener saved the track to their collection. */
    public static OutcomeEvent saved(ByteString token) {
        return event(token, OutcomeKind.OUTCOME_KIND_SAVE, Duration.ZERO).build();
    }

    /** The track was never played. Its money is freed, and it does not count toward the frequency cap. */
    public static OutcomeEvent notUsed(ByteString token) {
        return event(token, OutcomeKind.OUTCOME_KIND_NOT_USED, Duration.ZERO).build();
    }

    /**
     * Marks the listener of a play as new to the track's artist. Pass it {@link #playing}, {@link #played} or
     * {@link #skipped}.
     */
    public static OutcomeEvent byNewListener(OutcomeEvent play) {
        return play.toBuilder().setNewListener(true).build();
    }

    private static OutcomeEvent.Builder event(ByteString token, OutcomeKind kind, Duration length) {
        if (length.isNegative()) {
            throw new IllegalArgumentException("the length of a play must not be negative, but it is " + length);
        }
        return OutcomeEvent.newBuilder().setToken(token).setKind(kind).setStreamMs(length.toMillis());
    }
}
