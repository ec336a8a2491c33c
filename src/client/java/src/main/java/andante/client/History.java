package andante.client;

import andante.v1.Placement;
import andante.v1.PromotionHistory;
import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * One listener's latest 2,000 promotions of the last seven days, and their latest 500 skips. Store it with the
 * listener, for example through your JSON mapper, and pass it to {@link RankRequest#history(History)}. Any node can
 * then apply the frequency caps. It is immutable and never reads a clock. All times are UTC milliseconds.
 *
 * @param promotions the promoted tracks and hold-outs, oldest first
 * @param recentFromMs earlier promotions count only for the frequency caps of their campaigns
 * @param skippedMs the time of the latest skip of each track
 * @param promotedMs the times of promotions without a campaign, which the class {@code ListenerHistory} of version
 *     0.8.0 has stored. They count only toward {@link #promotedRecently()}.
 */
public record History(
        List<Promotion> promotions, long recentFromMs, Map<String, Long> skippedMs, List<Long> promotedMs) {
    /** The history of a new listener. */
    public static final History EMPTY = new History(List.of(), 0, Map.of());

    /** The longest window of a frequency cap. */
    private static final long WINDOW_MS = 7 * 86_400_000L;
    /** This many promotions make a request about 150 kB larger at most. */
    private static final int PROMOTIONS_MAX = 2_000;
    /** A request takes no more skips. */
    private static final int SKIPS_MAX = 500;
    private static final int CAMPAIGN_BYTES_MAX = 63;
    /** The times that a node accepts, from 1973 on. A time in seconds or microseconds is outside this range. */
    private static final long PLAUSIBLE_FROM_MS = 100_000_000_000L;
    private static final long PLAUSIBLE_BEFORE_MS = 100_000_000_000_000L;

    /**
     * One promoted track or hold-out.
     *
     * @param campaign the name of its campaign
     * @param timeMs when it was placed
     * @param tokenHash tells one listener's placements apart, and cannot bill as a stored token could
     */
    public record Promotion(String campaign, long timeMs, int tokenHash) {
        /** Throws {@link IllegalArgumentException} if a node would refuse the campaign's name or the time. */
        public Promotion {
            checkTime(timeMs);
            int bytes = campaign == null ? 0 : campaign.getBytes(StandardCharsets.UTF_8).length;
            if (bytes == 0 || bytes > CAMPAIGN_BYTES_MAX) {
                throw invalid("\"" + campaign + "\" is not the name of a campaign");
            }
        }
    }

    /**
     * Copies the latest entries.
     *
     * @throws IllegalArgumentException if a skip or a time is invalid, or a part is missing
     */
    public History {
        if (skippedMs == null || (promotions == null && promotedMs == null)) {
            throw invalid("it needs promotions and skippedMs");
        }
        // A JSON mapper passes null for the list that the stored text does not have.
        promotions = Objects.requireNonNullElse(promotions, List.of());
        promotedMs = Objects.requireNonNullElse(promotedMs, List.of());
        for (Long timeMs : promotedMs) {
            if (timeMs == null) {
                throw invalid("a promotion needs a time");
            }
            checkTime(timeMs);
        }
        promotedMs = List.copyOf(promotedMs);
        skippedMs.forEach((trackId, timeMs) -> {
            if (!Candidates.isTrackId(trackId) || timeMs == null) {
                throw invalid("the skip of \"" + trackId + "\" needs the id of a track and a time");
            }
            checkTime(timeMs);
        });
        promotions = promotions.stream()
            .sorted(Comparator.comparingLong(Promotion::timeMs))
            .skip(Math.max(0, promotions.size() - PROMOTIONS_MAX))
            .toList();
        skippedMs = latestSkips(skippedMs);
    }

    /** Creates a history in which every promotion has a campaign. */
    public History(List<Promotion> promotions, long recentFromMs, Map<String, Long> skippedMs) {
        this(promotions, recentFromMs, skippedMs, null);
    }

    /** Returns the number of promoted tracks and hold-outs that count toward the cluster's {@code listener_cap}. */
    public int promotedRecently() {
        long withCampaign = promotions.stream().filter(promotion -> promotion.timeMs() >= recentFromMs).count();
        long withoutCampaign = promotedMs.stream().filter(timeMs -> timeMs >= recentFromMs).count();
        return (int) (withCampaign + withoutCampaign);
    }

    /** Returns the skipped tracks that have not been forgotten. */
    public List<String> skippedTrackIds() {
        return skippedMs.keySet().stream().sorted().toList();
    }

    /** Returns the promotions, for a request that you build yourself. */
    public PromotionHistory toMessage() {
        PromotionHistory.Builder message = PromotionHistory.newBuilder().setKeepsMeasured(true);
        promotions.forEach(promotion -> message.addCampaigns(promotion.campaign()).addTimesMs(promotion.timeMs()));
        return message.build();
    }

    /**
     * Adds the promoted tracks of a slate, and drops promotions that are older than seven days. Hold-outs count too, so
     * that both groups reach the caps alike.
     *
     * @throws IllegalArgumentException if the time is implausible, or a placement has no valid campaign
     */
    public History with(Slate slate, Instant now) {
        long nowMs = now.toEpochMilli();
        checkTime(nowMs);
        List<Promotion> kept = new ArrayList<>(promotions);
        kept.removeIf(promotion -> promotion.timeMs() < nowMs - WINDOW_MS);
        for (Placement placement : slate.issued()) {
            kept.add(new Promotion(placement.getCampaign(), nowMs, hash(placement.getToken())));
        }
        List<Long> keptMs = promotedMs.stream().filter(timeMs -> timeMs >= nowMs - WINDOW_MS).toList();
        return new History(kept, recentFromMs, skippedMs, keptMs);
    }

    /**
     * Removes the placement with this token. Call it when you report {@link Events#notUsed}. A placement that counts
     * for lift stays, as a hold-out does, so that both groups reach the caps alike.
     */
    public History withNotUsed(ByteString token) {
        if (isMeasured(token)) {
            return this;
        }
        int tokenHash = hash(token);
        List<Promotion> kept = promotions.stream().filter(promotion -> promotion.tokenHash() != tokenHash).toList();
        return new History(kept, recentFromMs, skippedMs, promotedMs);
    }

    /**
     * Adds a track that the listener skipped, whether or not it was promoted. An invalid id is ignored.
     *
     * @throws IllegalArgumentException if the time is implausible
     */
    public History withSkip(String trackId, Instant now) {
        checkTime(now.toEpochMilli());
        if (!Candidates.isTrackId(trackId)) {
            return this;
        }
        Map<String, Long> skips = new HashMap<>(skippedMs);
        skips.merge(trackId, now.toEpochMilli(), Math::max);
        return new History(promotions, recentFromMs, skips, promotedMs);
    }

    /**
     * Forgets earlier skips, and leaves earlier promotions out of {@link #promotedRecently()}. Those promotions still
     * count for the frequency caps of their campaigns.
     */
    public History forgetting(Instant promotionsBefore, Instant skipsBefore) {
        Map<String, Long> skips = new HashMap<>(skippedMs);
        skips.values().removeIf(timeMs -> timeMs < skipsBefore.toEpochMilli());
        return new History(promotions, promotionsBefore.toEpochMilli(), skips, promotedMs);
    }

    /** Copies as many of the latest skips as a request takes. */
    private static Map<String, Long> latestSkips(Map<String, Long> skippedMs) {
        Map<String, Long> latest = new HashMap<>();
        skippedMs.entrySet().stream()
            .sorted(Map.Entry.<String, Long>comparingByValue().thenComparing(Map.Entry.comparingByKey()))
            .skip(Math.max(0, skippedMs.size() - SKIPS_MAX))
            .forEach(skip -> latest.put(skip.getKey(), skip.getValue()));
        return Map.copyOf(latest);
    }

    /** Whether a token counts for lift. {@code src/campaign/token.rs} has the layout. */
    private static boolean isMeasured(ByteString token) {
        return token.size() == 64 && (token.byteAt(47) & 4) != 0;
    }

    private static int hash(ByteString token) {
        try {
            return ByteBuffer.wrap(MessageDigest.getInstance("SHA-256").digest(token.toByteArray())).getInt();
        } catch (NoSuchAlgorithmException e) {
            throw new AssertionError("every Java platform has SHA-256", e);
        }
    }

    private static void checkTime(long timeMs) {
        if (timeMs < PLAUSIBLE_FROM_MS || timeMs >= PLAUSIBLE_BEFORE_MS) {
            throw invalid(timeMs + " is not a time in UTC milliseconds");
        }
    }

    private static IllegalArgumentException invalid(String problem) {
        return new IllegalArgumentException("the listener's history is invalid: " + problem);
    }
}
