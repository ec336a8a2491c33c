package andante.client;

import andante.v1.Placement;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/**
 * The tracks to play, and what their promotion cost the listener.
 *
 * @param tracks the tracks, in the order of play. Report an outcome for each one that has a placement.
 * @param displaced the tracks that promotion pushed out of the slate, most relevant first
 * @param heldOut for a listener who is held out, the placements that they would have got. Report their outcomes if the
 *     listener plays these tracks anyway.
 * @param listenerCost the share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %
 * @param error why the client had to build the slate without promotion
 */
public record Slate(
        List<Ranking.Track> tracks,
        List<Ranking.Track> displaced,
        List<Placement> heldOut,
        double listenerCost,
        Optional<StatusRuntimeException> error) {
    static Slate withoutPromotion(List<Ranking.Track> tracks) {
        return new Slate(List.copyOf(tracks), List.of(), List.of(), 0, Optional.empty());
    }

    /** Returns the placements of the promoted tracks, without hold-outs. */
    public List<Placement> placements() {
        return tracks.stream().flatMap(track -> track.placement().stream()).filter(p -> !p.getHoldOut()).toList();
    }

    /** Returns all placements that have a token, with the hold-outs. */
    List<Placement> issued() {
        List<Placement> issued = new ArrayList<>(placements());
        issued.addAll(heldOut);
        return issued;
    }

    Slate withError(StatusRuntimeException cause) {
        return new Slate(tracks, displaced, heldOut, listenerCost, Optional.of(cause));
    }
}
