package andante.client;

import andante.v1.ScoreRequest;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Lets BuildSlate serve a ranker that pins tracks with relevances above 1,000,000. A 0.7.0 node ranks such a track
 * last. So the node gets a placeholder with exactly 1,000,000 for each pin, and the client puts the pins back into the
 * reply.
 */
final class Pins {
    /** A boost multiplies a relevance by at most 11, so a track up to this relevance cannot displace a placeholder. */
    private static final double UNPINNED_RELEVANCE_MAX = 50_000;

    private Pins() {}

    /** Returns the number of candidates with a relevance above 1,000,000. */
    static int count(ScoreRequest given) {
        int pins = 0;
        for (int i = 0; i < given.getRelevancesCount(); i++) {
            if (isPin(given, i)) {
                pins++;
            }
        }
        return pins;
    }

    /**
     * Returns whether a node is certain to return the placeholders as the first tracks of a slate of this length, and
     * cannot return a pinned track again.
     */
    static boolean stayFirst(ScoreRequest given, int length) {
        Set<String> pinned = new HashSet<>();
        for (int i = 0; i < given.getTrackIdsCount(); i++) {
            if (isPin(given, i) && !pinned.add(given.getTrackIds(i))) {
                return false;
            }
        }
        for (int i = 0; i < given.getTrackIdsCount(); i++) {
            boolean isClose = given.getRelevances(i) > UNPINNED_RELEVANCE_MAX;
            if (!isPin(given, i) && (isClose || pinned.contains(given.getTrackIds(i)))) {
                return false;
            }
        }
        return pinned.size() <= length;
    }

    /**
     * Replaces the placeholders with the pins, in their true order. It also computes the listener cost again, because a
     * 0.7.0 node includes the placeholders in the sum.
     */
    static Slate restore(ScoreRequest given, Slate built) {
        int pins = count(given);
        if (pins == 0) {
            return built;
        }
        List<Ranking.Track> organic = new RankRequest(given).withoutOffers().top(built.tracks().size());
        List<Ranking.Track> tracks = new ArrayList<>(built.tracks());
        for (int i = 0; i < Math.min(pins, organic.size()); i++) {
            tracks.set(i, organic.get(i));
        }
        double cost = Ranking.listenerCost(tracks, organic);
        return new Slate(List.copyOf(tracks), built.displaced(), built.heldOut(), cost, built.error());
    }

    private static boolean isPin(ScoreRequest given, int position) {
        return given.getRelevances(position) > Ranking.RELEVANCE_MAX;
    }
}
