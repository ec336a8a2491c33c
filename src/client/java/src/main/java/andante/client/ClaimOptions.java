package andante.client;

import andante.v1.ClaimRequest;
import andante.v1.Offer;
import java.time.Duration;
import java.util.List;

/**
 * How {@link Client#claimOffers(List, ClaimOptions)} claims.
 *
 * @param holdOut whether the listener is in a hold-out group and does not get the promotion. The tokens never bill.
 * @param hold an earlier expiry for the tokens, from one second to one hour. Zero means each campaign's own hold time.
 */
public record ClaimOptions(boolean holdOut, Duration hold) {
    /** An ordinary claim. */
    public static final ClaimOptions DEFAULT = new ClaimOptions(false, Duration.ZERO);
    /** A claim for a hold-out group. */
    public static final ClaimOptions HOLD_OUT = new ClaimOptions(true, Duration.ZERO);

    ClaimRequest request(List<Offer> offers) {
        ClaimRequest.Builder request = ClaimRequest.newBuilder().setHoldOut(holdOut).setHoldMs(hold.toMillis());
        offers.forEach(offer -> request.addQuotes(offer.getQuote()));
        return request.build();
    }
}
