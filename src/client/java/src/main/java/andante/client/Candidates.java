package andante.client;

import andante.v1.BuildSlateRequest;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

/** Turns any candidates into a list that a node accepts. */
final class Candidates {
    /** The most candidates that a node accepts. */
    static final int MAX = 500;
    /** The highest relevance with which a track can be promoted. */
    static final double RELEVANCE_MAX = 1_000_000;
    private static final int TRACK_ID_BYTES_MAX = 64;

    /**
     * A request that a node accepts.
     *
     * @param request the request, which may have placeholders
     * @param replaced the invalid id that each placeholder stands for
     */
    record Sendable(BuildSlateRequest.Builder request, Map<String, String> replaced) {}

    private Candidates() {}

    /** Returns whether a node accepts this text as the id of a track. */
    static boolean isTrackId(String text) {
        return text != null && !text.isEmpty() && text.getBytes(StandardCharsets.UTF_8).length <= TRACK_ID_BYTES_MAX;
    }

    /** Returns the id that a node gets in place of a faulty candidate's. */
    static String placeholder(int position) {
        return "(faulty candidate " + position + ")";
    }

    /**
     * Keeps the 500 most relevant candidates, with a placeholder for each id that a node would refuse. The placeholder
     * keeps the candidate's rank, so that the node finds the same slate as the ranker.
     */
    static Sendable sendable(BuildSlateRequest request) {
        BuildSlateRequest.Builder sent = request.toBuilder();
        if (request.getTrackIdsCount() > MAX) {
            sent.clearTrackIds().clearRelevances();
            for (Ranking.Track track : Ranking.best(request, MAX)) {
                sent.addTrackIds(track.trackId()).addRelevances(track.relevance());
            }
        }
        Map<String, String> replaced = new HashMap<>();
        for (int i = 0; i < sent.getTrackIdsCount(); i++) {
            String trackId = sent.getTrackIds(i);
            if (!isTrackId(trackId)) {
                sent.setTrackIds(i, placeholder(i));
                replaced.put(placeholder(i), trackId);
            }
        }
        sent.setOrganicDepth(Math.min(request.getOrganicDepth(), MAX));
        return new Sendable(sent, replaced);
    }
}
