package andante.client;

import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * One listener's recent promoted tracks and skips, up to the latest 500 of each. Store it with the listener, for
 * example as JSON, and pass it to {@link RankRequest#history(ListenerHistory)}. It is immutable and never reads a
 * clock.
 *
 * <p>It has no campaigns, so the cluster counts for the frequency caps. New programs should use {@link History}.
 *
 * @param promotedMs the time of each promoted track or hold-out, in UTC milliseconds
 * @param skippedMs the time of the latest skip of each track, in UTC milliseconds
 */
public record ListenerHistory(List<Long> promotedMs, Map<String, Long> skippedMs) {
    /** The history of a new listener. */
    public static final ListenerHistory EMPTY = new ListenerHistory(List.of(), Map.of());

    /** A request takes no more skips than this. */
    private static final int ENTRIES_MAX = 500;

    /** Copies the latest entries. */
    public ListenerHistory {
        promotedMs = promotedMs.stream().sorted().skip(Math.max(0, promotedMs.size() - ENTRIES_MAX)).toList();
        skippedMs = latestSkips(skippedMs);
    }

    /** Copies as many of the latest skips as a request takes. */
    static Map<String, Long> latestSkips(Map<String, Long> skippedMs) {
        Map<String, Long> latest = new HashMap<>();
        skippedMs.entrySet().stream()
            .sorted(Map.Entry.<String, Long>comparingByValue().thenComparing(Map.Entry.comparingByKey()))
            .skip(Math.max(0, skippedMs.size() - ENTRIES_MAX))
            .forEach(skip -> latest.put(skip.getKey(), skip.getValue()));
        return Map.copyOf(latest);
    }

    /** Returns the number of promoted tracks and hold-outs that have not been forgotten. */
    public int promotedRecently() {
        return promotedMs.size();
    }

    /** Returns the skipped tracks that have not been forgotten. */
    public List<String> skippedTrackIds() {
        return skippedMs.keySet().stream().sorted().toList();
    }

    /** Adds the promoted tracks of a slate. Hold-outs count too, so that both groups reach the cap alike. */
    public ListenerHistory with(Slate slate, Instant now) {
        List<Long> times = new ArrayList<>(promotedMs);
        times.addAll(Collections.nCopies(slate.placements().size() + slate.heldOut().size(), now.toEpochMilli()));
        return new ListenerHistory(times, skippedMs);
    }

    /** Adds a track that the listener skipped, whether or not it was promoted. An invalid id is ignored. */
    public ListenerHistory withSkip(String trackId, Instant now) {
        if (!Candidates.isTrackId(trackId)) {
            return this;
        }
        Map<String, Long> skips = new HashMap<>(skippedMs);
        skips.merge(trackId, now.toEpochMilli(), Math::max);
        return new ListenerHistory(promotedMs, skips);
    }

    /** Returns the history without the promotions and the skips that happened before these times. */
    public ListenerHistory forgetting(Instant promotionsBefore, Instant skipsBefore) {
        Map<String, Long> skips = new HashMap<>(skippedMs);
        skips.values().removeIf(timeMs -> timeMs < skipsBefore.toEpochMilli());
        return new ListenerHistory(
            promotedMs.stream().filter(timeMs -> timeMs >= promotionsBefore.toEpochMilli()).toList(), skips);
    }
}
