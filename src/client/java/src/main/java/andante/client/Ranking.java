package andante.client;

import andante.v1.ClaimResult;
import andante.v1.Offer;
import andante.v1.Placement;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.ToDoubleFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Candidates in the order of relevance × (1 + score), best first. The slate is the first few of them.
 *
 * <p>Equal tracks keep the order of the candidates, and a relevance of NaN comes last. A track that is listed more than
 * once appears once, with its highest relevance. A ranking is immutable and never calls a node.
 */
public final class Ranking {
    /**
     * One track of a ranking.
     *
     * @param candidate the track's first position among the candidates, starting at 0
     * @param trackId the track's id
     * @param relevance the track's relevance without promotion
     * @param offer the offer that lifts the track, unless there was none or its lift has been dropped
     * @param placement the placement, once the offer has been claimed. Report the track's outcomes with its token.
     */
    public record Track(
            int candidate, String trackId, double relevance, Optional<Offer> offer, Optional<Placement> placement) {
        /** Returns the value that the track is ranked by, which is relevance × (1 + score). */
        public double lifted() {
            return offer.isEmpty() ? relevance : relevance * (1 + offer.get().getScore());
        }

        private Track with(Optional<Offer> newOffer, Optional<Placement> newPlacement) {
            return new Track(candidate, trackId, relevance, newOffer, newPlacement);
        }
    }

    private final List<Track> tracks;

    private Ranking(Stream<Track> tracks) {
        this.tracks = tracks.sorted(bestFirst(Track::lifted)).toList();
    }

    /**
     * Applies offers to tracks and their relevances. Offers for other tracks are ignored.
     *
     * @throws IllegalArgumentException if there is not exactly one relevance for each track
     */
    public static Ranking of(List<String> trackIds, List<Double> relevances, List<Offer> offers) {
        if (trackIds.size() != relevances.size()) {
            throw new IllegalArgumentException(
                "there are " + trackIds.size() + " track ids but " + relevances.size() + " relevances");
        }
        Map<String, Track> tracks = new HashMap<>();
        for (int i = 0; i < trackIds.size(); i++) {
            Track track = new Track(i, trackIds.get(i), relevances.get(i), Optional.empty(), Optional.empty());
            tracks.merge(track.trackId(), track, Ranking::merged);
        }
        for (Offer offer : offers) {
            tracks.computeIfPresent(
                offer.getTrackId(), (id, track) -> track.with(Optional.of(offer), Optional.empty()));
        }
        return new Ranking(tracks.values().stream());
    }

    /** Returns all tracks, best first. Walk through them to build a slate under rules of your own. */
    public List<Track> tracks() {
        return tracks;
    }

    /** Returns the slate of the best {@code size} tracks, or all tracks if there are fewer. */
    public List<Track> top(int size) {
        return tracks.subList(0, Math.min(size, tracks.size()));
    }

    /** Returns the unclaimed offers of all tracks in a slate of this size, best first. */
    public List<Offer> offersIn(int size) {
        return top(size).stream()
            .filter(track -> track.placement().isEmpty())
            .flatMap(track -> track.offer().stream())
            .toList();
    }

    /**
     * Returns the unclaimed offers of the tracks that are in a slate of this size, but would not be in it by relevance
     * alone. If you claim only these, no campaign pays for a play that its track would have had anyway.
     */
    public List<Offer> movedInto(int size) {
        Set<String> byRelevance = tracks.stream()
            .sorted(bestFirst(Track::relevance))
            .limit(size)
            .map(Track::trackId)
            .collect(Collectors.toSet());
        return offersIn(size).stream().filter(offer -> !byRelevance.contains(offer.getTrackId())).toList();
    }

    /**
     * Returns the placements that were claimed as hold-outs, including those of tracks outside the slate. Report their
     * outcomes if the listener plays these tracks anyway.
     */
    public List<Placement> heldOut() {
        return tracks.stream().flatMap(track -> track.placement().stream()).filter(Placement::getHoldOut).toList();
    }

    /**
     * Returns the ranking without one track's lift, for example because its claim was refused. Another lifted track may
     * then move into the slate.
     */
    public Ranking withoutLift(String trackId) {
        return new Ranking(tracks.stream()
            .map(track -> track.trackId().equals(trackId) ? track.with(Optional.empty(), track.placement()) : track));
    }

    /**
     * Returns the ranking in which each claimed track has its placement, and only paid lifts remain. It drops the lifts
     * of refused claims, of hold-outs and of offers that were not claimed. If the claim failed, pass an empty list.
     */
    public Ranking withClaims(List<ClaimResult> results) {
        Map<String, Placement> placed = new HashMap<>();
        for (ClaimResult result : results) {
            if (result.hasPlacement()) {
                placed.put(result.getPlacement().getTrackId(), result.getPlacement());
            }
        }
        return new Ranking(tracks.stream().map(track -> {
            Optional<Placement> placement = Optional.ofNullable(placed.get(track.trackId())).or(track::placement);
            boolean isPaid = placement.isPresent() && !placement.get().getHoldOut();
            return track.with(isPaid ? track.offer() : Optional.empty(), placement);
        }));
    }

    private static Track merged(Track first, Track repeated) {
        double relevance = sortable(repeated.relevance()) > sortable(first.relevance())
            ? repeated.relevance()
            : first.relevance();
        return new Track(first.candidate(), first.trackId(), relevance, Optional.empty(), Optional.empty());
    }

    private static Comparator<Track> bestFirst(ToDoubleFunction<Track> value) {
        return Comparator.<Track>comparingDouble(track -> -sortable(value.applyAsDouble(track)))
            .thenComparingInt(Track::candidate);
    }

    /** Java sorts NaN above every number and -0.0 below 0.0. Adding 0.0 turns -0.0 into 0.0. */
    private static double sortable(double value) {
        return Double.isNaN(value) ? Double.NEGATIVE_INFINITY : value + 0.0;
    }
}
