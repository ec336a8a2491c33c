package andante.client;

import andante.v1.ClaimResult;
import andante.v1.Offer;
import andante.v1.Placement;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.ToDoubleFunction;
import java.util.stream.Stream;

/**
 * Candidates in the order of relevance × (1 + score), best first, for a ranker that chooses among the offers itself. A
 * track whose offer has {@code protects} set is never claimed, and is ordered by its own relevance.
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
     * @param offer the offer that lifts the track, unless there was no paid offer or its lift has been dropped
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
    private final Set<String> protectedIds;

    private Ranking(Stream<Track> tracks, Set<String> protectedIds) {
        this.tracks = tracks.sorted(bestFirst(Track::lifted)).toList();
        this.protectedIds = protectedIds;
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
        // Candidates often come in the order of their relevance. Keeping that order makes the sort cheap.
        Map<String, Track> tracks = new LinkedHashMap<>(2 * trackIds.size());
        for (int i = 0; i < trackIds.size(); i++) {
            Track track = new Track(i, trackIds.get(i), relevances.get(i), Optional.empty(), Optional.empty());
            tracks.merge(track.trackId(), track, Ranking::merged);
        }
        Set<String> protectedIds = new HashSet<>();
        for (Offer offer : offers) {
            if (offer.getProtects()) {
                protectedIds.add(offer.getTrackId());
            } else {
                tracks.computeIfPresent(
                    offer.getTrackId(), (id, track) -> track.with(Optional.of(offer), Optional.empty()));
            }
        }
        return new Ranking(tracks.values().stream(), protectedIds);
    }

    /**
     * Returns all tracks, best first. Walk through them to build a slate under rules of your own, and keep those that
     * the ranking {@link #protects(String)} if your rules would choose them without promotion.
     */
    public List<Track> tracks() {
        return tracks;
    }

    /** Returns whether the track has a protecting offer, so that promoted tracks should displace others. */
    public boolean protects(String trackId) {
        return protectedIds.contains(trackId);
    }

    /** Returns this number of the best tracks, or all tracks if there are fewer. */
    List<Track> best(int count) {
        return tracks.subList(0, Math.min(count, tracks.size()));
    }

    /**
     * Returns the placements that were claimed as hold-outs, including those of tracks outside the slate. Report their
     * outcomes if the listener plays these tracks anyway.
     */
    public List<Placement> heldOut() {
        return tracks.stream().flatMap(track -> track.placement().stream()).filter(Placement::getHoldOut).toList();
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
        }), protectedIds);
    }

    private static Track merged(Track first, Track repeated) {
        Track best = bestFirst(Track::relevance).compare(repeated, first) < 0 ? repeated : first;
        return new Track(first.candidate(), first.trackId(), best.relevance(), Optional.empty(), Optional.empty());
    }

    /** Java sorts NaN after every number, and -0.0 before 0.0. Subtracting either zero from 0.0 gives 0.0. */
    private static Comparator<Track> bestFirst(ToDoubleFunction<Track> value) {
        return (one, other) -> {
            int order = Double.compare(0.0 - value.applyAsDouble(one), 0.0 - value.applyAsDouble(other));
            return order != 0 ? order : Integer.compare(one.candidate(), other.candidate());
        };
    }
}
