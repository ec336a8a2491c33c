package andante.client;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/** What {@code Client.buildScoredSlate} gives your ranking function. It is immutable. */
public final class Scores {
    /** Promotes and protects nothing. */
    public static final Scores EMPTY = new Scores(Map.of(), Set.of());

    private final Map<String, Double> scores;
    private final Set<String> protectedIds;

    /** Creates scores by track id, for example to test a ranking function. */
    public Scores(Map<String, Double> scores, Set<String> protectedIds) {
        this.scores = new HashMap<>(scores);
        this.protectedIds = new HashSet<>(protectedIds);
    }

    /** Returns the track's score, or 0. A score of 0.25 asks you to treat the track as 25 % more relevant. */
    public double of(String trackId) {
        return scores.getOrDefault(trackId, 0.0);
    }

    /** Returns whether this is a track of your own slate that promotion must not displace. */
    public boolean protects(String trackId) {
        return protectedIds.contains(trackId);
    }
}
