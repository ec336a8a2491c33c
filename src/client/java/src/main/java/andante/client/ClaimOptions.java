package andante.client;

import andante.v1.ClaimRequest;
import andante.v1.Offer;
import java.time.Duration;
import java.util.List;

/**
 * How {@link Client#claimOffers(List, ClaimOptions)} claims. To measure lift, start from
 * {@link HoldOut#claimOptions(String)}.
 *
 * @param holdOut whether the listener is in a hold-out group and does not get the promotion. The tokens never bill.
 * @param hold an earlier expiry for the tokens, from one second to one hour. Zero means each campaign's own hold time.
 * @param slateSize the number of tracks in the slate. The claim then places at most the cluster's promoted share of
 *     them. Zero sets no limit.
 * @param measuresLift whether this listener could have been held out, so that the placements count for lift. A hold-out
 *     always counts.
 * @param promotedRecently the listener's recent promoted tracks and hold-outs, for the cluster's {@code listener_cap}
 * @param holdOutShare the share of listeners that you hold out. Give it for both groups. Zero states no share.
 */
public record ClaimOptions(
        boolean holdOut,
        Duration hold,
        int slateSize,
        boolean measuresLift,
        int promotedRecently,
        double holdOutShare) {
    /** An ordinary claim. */
    public static final ClaimOptions DEFAULT = new ClaimOptions(false, Duration.ZERO);
    /** A claim for a hold-out group. */
    public static final ClaimOptions HOLD_OUT = new ClaimOptions(true, Duration.ZERO);

    /** Options without the size of a slate. */
    public ClaimOptions(boolean holdOut, Duration hold) {
        this(holdOut, hold, 0);
    }

    /** Options that count for lift only if they are for a hold-out. */
    public ClaimOptions(boolean holdOut, Duration hold, int slateSize) {
        this(holdOut, hold, slateSize, false);
    }

    /** Options that state no hold-out share, for a listener without recent promoted tracks. */
    public ClaimOptions(boolean holdOut, Duration hold, int slateSize, boolean measuresLift) {
        this(holdOut, hold, slateSize, measuresLift, 0, 0);
    }

    /** Returns these options for a listener who has recently had this many promoted tracks and hold-outs. */
    public ClaimOptions withPromotedRecently(int count) {
        return new ClaimOptions(holdOut, hold, slateSize, measuresLift, count, holdOutShare);
    }

    /** Returns these options for a slate of this many tracks. */
    public ClaimOptions withSlateSize(int size) {
        return new ClaimOptions(holdOut, hold, size, measuresLift, promotedRecently, holdOutShare);
    }

    ClaimRequest.Builder request(List<Offer> offers) {
        ClaimRequest.Builder request = ClaimRequest.newBuilder().setHoldOut(holdOut).setHoldMs(hold.toMillis());
        request.setSlateSize(slateSize).setMeasuresLift(measuresLift).setPromotedRecently(promotedRecently);
        request.setHoldOutShare(holdOutShare);
        offers.forEach(offer -> request.addQuotes(offer.getQuote()));
        return request;
    }
}
