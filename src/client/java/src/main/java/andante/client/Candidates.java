package andante.client;

import andante.v1.ScoreRequest;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.Set;

/** Turns any candidates into a list that a node accepts. */
final class Candidates {
    /** The most candidates that a node accepts. */
    static final int MAX = 500;
    private static final int TRACK_ID_BYTES_MAX = 64;

    private Candidates() {}

    /** Returns whether a node accepts this text as the id of a track. */
    static boolean isTrackId(String text) {
        return text != null && !text.isEmpty() && text.getBytes(StandardCharsets.UTF_8).length <= TRACK_ID_BYTES_MAX;
    }

    /** Returns whether a node would refuse or misplace this candidate. */
    static boolean isFaulty(String trackId, double relevance) {
        return relevance > Ranking.RELEVANCE_MAX || !isTrackId(trackId);
    }

    /** Returns the id that a node gets in place of a faulty candidate's. */
    static String placeholder(int position) {
        return "(faulty candidate " + position + ")";
    }

    /**
     * Keeps the 500 most relevant candidates, with a placeholder for each one that a node would refuse or misplace. The
     * placeholder keeps the candidate's rank, so that the node finds the same slate as the ranker.
     *
     * @param organic the ranking of the request's candidates without offers
     */
    static ScoreRequest sendable(ScoreRequest request, Ranking organic) {
        ScoreRequest.Builder sent = request.toBuilder().clearSkippedTrackIds();
        if (request.getTrackIdsCount() > MAX) {
            sent.clearTrackIds().clearRelevances();
            organic.top(MAX).forEach(track -> sent.addTrackIds(track.trackId()).addRelevances(track.relevance()));
        }
        Set<String> skipped = new HashSet<>(request.getSkippedTrackIdsList());
        for (int i = 0; i < sent.getTrackIdsCount(); i++) {
            if (isFaulty(sent.getTrackIds(i), sent.getRelevances(i))) {
                sent.setTrackIds(i, placeholder(i));
                sent.setRelevances(i, Math.min(sent.getRelevances(i), Ranking.RELEVANCE_MAX));
            } else if (skipped.remove(sent.getTrackIds(i))) {
                sent.addSkippedTrackIds(sent.getTrackIds(i));
            }
        }
        sent.setSlateLength(Math.min(request.getSlateLength(), MAX));
        return sent.setOrganicDepth(Math.min(request.getOrganicDepth(), MAX)).build();
    }
}
