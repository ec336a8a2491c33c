package andante.client;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Objects;

/**
 * The listeners who get no promotion, so that lift can be measured by comparing the others with them.
 *
 * <p>The Rust and Python clients select the same listeners. The rule must never change, because listeners would then
 * change groups in the middle of a flight.
 *
 * @param share the share of all listeners, at least 0 and below 1. With the same salt, a larger share contains every
 *     listener of a smaller one.
 * @param salt any text, which may be empty. Another salt, such as the name of a new experiment, selects other
 *     listeners.
 */
public record HoldOut(double share, String salt) {
    /** Holds out nobody and measures nothing. */
    public static final HoldOut NONE = new HoldOut(0);

    /** The bits of a hash that a double holds exactly. */
    private static final int POINT_BITS = 53;

    /** Checks the share. */
    public HoldOut {
        Objects.requireNonNull(salt, "the salt must not be null, but it may be empty");
        if (!(share >= 0 && share < 1)) {
            throw new IllegalArgumentException(
                "the hold-out share must be at least 0 and below 1, such as 0.1 for 10 %, but is " + share);
        }
    }

    /** Holds out this share with an empty salt. */
    public HoldOut(double share) {
        this(share, "");
    }

    /** Returns whether this listener is held out. */
    public boolean contains(String listenerId) {
        return share > 0 && point(listenerId) < share;
    }

    /** Maps a listener to a number from 0 up to 1. */
    private double point(String listenerId) {
        return (double) (hash(listenerId, salt) >>> (Long.SIZE - POINT_BITS)) / (1L << POINT_BITS);
    }

    /** Returns the first eight bytes of the SHA-256 of the salt, a zero byte and the id, as an unsigned number. */
    static long hash(String listenerId, String salt) {
        byte[] text = (salt + '\0' + listenerId).getBytes(StandardCharsets.UTF_8);
        try {
            return ByteBuffer.wrap(MessageDigest.getInstance("SHA-256").digest(text)).getLong();
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("every Java platform must have SHA-256", e);
        }
    }
}
