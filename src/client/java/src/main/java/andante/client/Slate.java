package andante.client;

import andante.v1.Offer;
import andante.v1.Placement;
import andante.v1.ScoreRequest;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/**
 * The tracks to play, and what their promotion cost the listener.
 *
 * @param tracks the tracks, best first. Report an outcome for each one that has a placement.
 * @param displaced the tracks that promotion pushed out of the slate, most relevant first
 * @param heldOut the placements that were claimed as hold-outs. Report their outcomes if the listener plays these
 *     tracks anyway.
 * @param listenerCost the share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %
 * @param error why the client had to build the slate without promotion
 */
public record Slate(
        List<Ranking.Track> tracks,
        List<Ranking.Track> displaced,
        List<Placement> heldOut,
        double listenerCost,
        Optional<StatusRuntimeException> error) {
    /** Returns the slate of this size. Call {@link Ranking#withClaims(List)} first. */
    public static Slate of(Ranking ranking, int size) {
        return ranking.slate(size);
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

    /** Finishes the slate of a request with slots. It has all placements, and then the most relevant other tracks. */
    static List<String> withSlots(ScoreRequest request, List<Placement> placements) {
        List<String> trackIds = new ArrayList<>(request.getTrackIdsList());
        List<Double> relevances = new ArrayList<>(request.getRelevancesList());
        request.getCandidatesList().forEach(candidate -> {
            trackIds.add(candidate.getTrackId());
            relevances.add(candidate.getRelevance());
        });
        relevances.replaceAll(Ranking::clamped);
        List<Offer> offers = placements.stream()
            .map(placed -> Offer.newBuilder().setTrackId(placed.getTrackId()).setScore(placed.getScore()).build())
            .toList();
        return Ranking.of(trackIds, relevances, offers)
            .slateWith(Math.max(request.getSlateLength(), placements.size()), track -> track.offer().isPresent())
            .stream()
            .map(Ranking.Track::trackId)
            .toList();
    }
}
