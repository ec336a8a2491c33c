package andante.client;

import andante.v1.ClaimResult;
import andante.v1.Offer;
import andante.v1.Placement;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.function.ToDoubleFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Candidates in the order of relevance × (1 + score), best first. {@link #top(int)} gives the slate.
 *
 * <p>A track whose offer has {@code protects} set stays in the slate, is never claimed, and is ordered by its own
 * relevance. Promoted tracks displace the least relevant other tracks and take their positions, so no track moves down.
 * The offers of opt-ins get only what the paid ones leave.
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

        private boolean isPaid() {
            return offer.isPresent() && !offer.get().getOptIn();
        }

        private Track with(Optional<Offer> newOffer, Optional<Placement> newPlacement) {
            return new Track(candidate, trackId, relevance, newOffer, newPlacement);
        }
    }

    /** The highest relevance that a node accepts. */
    static final double RELEVANCE_MAX = 1_000_000;
    /** A track that is more than this many times as relevant as the next one is taken for pinned. */
    private static final double PIN_RATIO = 20;
    /** Pins may be more than half of a slate only if they have at least this relevance. */
    private static final double PIN_MAJORITY_RELEVANCE_MIN = 1_000;

    private final List<Track> tracks;
    /** The protecting offers by their tracks. */
    private final Map<String, Offer> protections;

    private Ranking(Stream<Track> tracks, Map<String, Offer> protections) {
        this.tracks = tracks.sorted(bestFirst(Track::lifted)).toList();
        this.protections = protections;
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
        return withOffers(tracks, offers);
    }

    /** Applies offers to tracks that have none. It changes the map, whose keys are the ids of the tracks. */
    private static Ranking withOffers(Map<String, Track> tracks, List<Offer> offers) {
        Map<String, Offer> protections = new HashMap<>();
        for (Offer offer : offers) {
            if (offer.getProtects()) {
                protections.put(offer.getTrackId(), offer);
            } else {
                tracks.computeIfPresent(
                    offer.getTrackId(), (id, track) -> track.with(Optional.of(offer), Optional.empty()));
            }
        }
        return new Ranking(tracks.values().stream(), protections);
    }

    /**
     * Applies offers to this ranking, which must have none. The result has only the offered tracks and the most
     * relevant others. Up to this size, its slates and organic depths are the same as those of the whole ranking.
     */
    Ranking shortlist(int size, List<Offer> offers) {
        Set<String> lifted = new HashSet<>();
        for (Offer offer : offers) {
            if (!offer.getProtects()) {
                lifted.add(offer.getTrackId());
            }
        }
        // Offered tracks do not use up the room, because a lift lowers a negative relevance.
        int room = size;
        Map<String, Track> members = new LinkedHashMap<>();
        for (Track track : tracks) {
            if (lifted.contains(track.trackId()) || room-- > 0) {
                members.put(track.trackId(), track);
            }
        }
        return withOffers(members, offers);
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
        return protections.containsKey(trackId);
    }

    /**
     * Returns the slate of {@code size} tracks, or all tracks if there are fewer. It has the protected tracks that
     * would be in it without promotion, the paid tracks that would be in it without opt-ins, and the best of the others.
     * The promoted tracks have the positions of the displaced ones, best first.
     */
    public List<Track> top(int size) {
        if (tracks.stream().allMatch(track -> track.offer().isEmpty())) {
            return tracks.subList(0, Math.min(size, tracks.size()));
        }
        Set<String> organic = ids(organic(size));
        Predicate<Track> isProtected = track -> protects(track.trackId()) && organic.contains(track.trackId());
        List<Track> withoutOptIns =
            tracks.stream().sorted(bestFirst(track -> track.isPaid() ? track.lifted() : track.relevance())).toList();
        Set<String> first =
            ids(bestWith(withoutOptIns, size, isProtected.and(track -> !protections.get(track.trackId()).getOptIn())));
        return slateWith(size, isProtected.or(Track::isPaid).and(track -> first.contains(track.trackId())));
    }

    /** Returns the tracks that lifts push out of a slate of this size, most relevant first. */
    public List<Track> displaced(int size) {
        return without(organic(size), top(size));
    }

    /** Returns the share of the summed relevance that lifts take from a slate of this size, such as 0.02 for 2 %. */
    public double listenerCost(int size) {
        return listenerCost(top(size), organic(size));
    }

    /** Builds the slate of this size with its figures. */
    Slate slate(int size) {
        List<Track> slate = top(size);
        List<Track> organic = organic(size);
        return new Slate(slate, without(organic, slate), heldOut(), listenerCost(slate, organic), Optional.empty());
    }

    /** Returns the unclaimed offers of all tracks in a slate of this size, in its order. */
    public List<Offer> offersIn(int size) {
        return unclaimed(top(size));
    }

    /**
     * Returns the unclaimed offers of the tracks that are in a slate of this size, but would not be in it by relevance
     * alone. If you claim only these, no campaign pays for a play that its track would have had anyway.
     */
    public List<Offer> movedInto(int size) {
        return unclaimed(without(top(size), organic(size)));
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
        return withoutLifts(Set.of(trackId));
    }

    /** Returns the ranking without the lifts of this number of the most relevant tracks, so that none is claimed. */
    public Ranking withoutLiftsWithin(int organicDepth) {
        return organicDepth == 0 ? this : withoutLifts(ids(organic(organicDepth)));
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
        }), protections);
    }

    /** Returns the tracks that must stay and the best of the others, up to {@code size} in all, in the order of play. */
    List<Track> slateWith(int size, Predicate<Track> stays) {
        List<Track> members = bestWith(tracks, size, stays);
        List<Track> organic = organic(members.size());
        Set<String> inOrganic = ids(organic);
        Set<String> inSlate = ids(members);
        Iterator<Track> staying = members.stream().filter(track -> inOrganic.contains(track.trackId())).iterator();
        Iterator<Track> entering = members.stream().filter(track -> !inOrganic.contains(track.trackId())).iterator();
        List<Track> slate = new ArrayList<>();
        for (Track track : organic) {
            slate.add(inSlate.contains(track.trackId()) ? staying.next() : entering.next());
        }
        return List.copyOf(slate);
    }

    private static List<Track> bestWith(List<Track> tracks, int size, Predicate<Track> stays) {
        long room = size - tracks.stream().filter(stays).count();
        List<Track> best = new ArrayList<>();
        for (Track track : tracks) {
            if (stays.test(track) || room-- > 0) {
                best.add(track);
            }
        }
        return List.copyOf(best);
    }

    /** Returns the nearest valid relevance. NaN counts as 0. */
    static double clamped(double relevance) {
        return relevance > 0 ? Math.min(relevance, RELEVANCE_MAX) : 0;
    }

    private Ranking withoutLifts(Set<String> trackIds) {
        Stream<Track> changed = tracks.stream()
            .map(track -> trackIds.contains(track.trackId()) ? track.with(Optional.empty(), track.placement()) : track);
        return new Ranking(changed, protections);
    }

    /** Returns the slate of this size without promotion. */
    private List<Track> organic(int size) {
        return tracks.stream().sorted(bestFirst(Track::relevance)).limit(size).toList();
    }

    /** Returns the listener cost of a slate. {@code organic} is the sorted slate without promotion. */
    static double listenerCost(List<Track> slate, List<Track> organic) {
        double lost = sum(without(organic, slate)) - sum(without(slate, organic));
        return lost > 0 ? Math.min(1, lost / sumWithoutPins(organic)) : 0;
    }

    /**
     * Returns the summed relevance of a slate that is sorted by relevance, as a node computes it. It leaves out
     * relevances above the valid range, and then the tracks that dwarf all later ones, if they are in the better half
     * or have a relevance of at least 1,000. Either would hide what promotion costs the other tracks.
     */
    private static double sumWithoutPins(List<Track> slate) {
        List<Track> valid = slate.stream().filter(track -> !(track.relevance() > RELEVANCE_MAX)).toList();
        for (int pins = valid.size() - 1; pins > 0; pins--) {
            double lastPin = valid.get(pins - 1).relevance();
            double next = valid.get(pins).relevance();
            boolean mayBePins = pins <= valid.size() / 2 || lastPin >= PIN_MAJORITY_RELEVANCE_MIN;
            if (mayBePins && next > 0 && lastPin > PIN_RATIO * next) {
                return sum(valid.subList(pins, valid.size()));
            }
        }
        return sum(valid);
    }

    private static List<Track> without(List<Track> tracks, List<Track> removed) {
        Set<String> removedIds = ids(removed);
        return tracks.stream().filter(track -> !removedIds.contains(track.trackId())).toList();
    }

    private static List<Offer> unclaimed(List<Track> tracks) {
        return tracks.stream().filter(t -> t.placement().isEmpty()).flatMap(t -> t.offer().stream()).toList();
    }

    private static Set<String> ids(List<Track> tracks) {
        return tracks.stream().map(Track::trackId).collect(Collectors.toSet());
    }

    private static double sum(List<Track> tracks) {
        return tracks.stream().mapToDouble(track -> clamped(track.relevance())).sum();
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
