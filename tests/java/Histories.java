import andante.client.History;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.FinishSlateResponse;
import andante.v1.GetScoresResponse;
import andante.v1.Placement;
import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** Checks what a history keeps, and which requests carry it. */
final class Histories {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final Instant NOW = Instant.ofEpochSecond(1_800_000_000);
    private static final History HISTORY = History.EMPTY.with(slate("spring", "summer"), NOW).withSkip("b", NOW);

    static void check() throws Exception {
        keepsWhatTheCapsNeed();
        keepsTheLatestSkips();
        countsPromotionsWithoutACampaignUntilTheyExpire();
        refusesBadEntries();
        isSent();
    }

    private static void keepsWhatTheCapsNeed() throws Exception {
        History history = HISTORY.forgetting(NOW.plusMillis(1), NOW.plusMillis(1));
        Retries.check(List.of(HISTORY.promotedRecently(), history.promotedRecently()), List.of(2, 0));
        Retries.check(history.skippedTrackIds(), List.of());
        Retries.check(campaigns(history), "spring summer");

        Instant weekLater = NOW.plus(Duration.ofDays(7));
        history = history.withNotUsed(token("spring")).withNotUsed(token("spring")).with(slate("x"), weekLater);
        Retries.check(campaigns(history), "summer x");
        Retries.check(campaigns(history.with(slate("y"), weekLater.plusMillis(1))), "x y");

        byte[] measured = new byte[64];
        measured[47] = 4;
        ByteString counted = ByteString.copyFrom(measured);
        int hash = ByteBuffer.wrap(MessageDigest.getInstance("SHA-256").digest(measured)).getInt();
        History kept = new History(List.of(new History.Promotion("x", NOW.toEpochMilli(), hash)), 0, Map.of());
        Retries.check(campaigns(kept.withNotUsed(counted)), "x");
        Retries.check(kept.toMessage().getKeepsMeasured(), true);

        History full = History.EMPTY;
        for (int laterMs = 1_009; laterMs >= 0; laterMs--) {
            full = full.with(slate("x", "y"), NOW.plusMillis(laterMs));
        }
        Retries.check(full.promotions().size(), 2_000);
        Retries.check(full.promotions().get(0).timeMs(), NOW.toEpochMilli() + 10);
    }

    private static void keepsTheLatestSkips() {
        History history = History.EMPTY.withSkip("a", NOW.plusMillis(30)).withSkip("b", NOW.plusMillis(29));
        history = history.withSkip("a", NOW.plusMillis(5)).withSkip(null, NOW.plusMillis(40));
        Retries.check(history.skippedTrackIds(), List.of("a", "b"));
        Retries.check(history.forgetting(NOW, NOW.plusMillis(30)).skippedTrackIds(), List.of("a"));
        for (int laterMs = 100; laterMs < 700; laterMs++) {
            history = history.withSkip("t" + laterMs, NOW.plusMillis(laterMs));
        }
        Retries.check(history.skippedMs().size(), 500);
        Retries.check(Collections.min(history.skippedMs().values()), NOW.toEpochMilli() + 200);
    }

    private static void countsPromotionsWithoutACampaignUntilTheyExpire() {
        long nowMs = NOW.toEpochMilli();
        // A JSON mapper makes this call for what the class ListenerHistory of version 0.8.0 has stored.
        History history = new History(null, 0, Map.of("b", nowMs), List.of(nowMs - 1, nowMs));
        Retries.check(List.of(history.promotedRecently(), history.skippedTrackIds()), List.of(2, List.of("b")));
        Retries.check(history.toMessage(), History.EMPTY.toMessage());

        history = history.with(slate("x", "y"), NOW).withNotUsed(token("y")).withSkip("c", NOW).forgetting(NOW, NOW);
        Retries.check(history.promotedRecently(), 2);
        Retries.check(history.with(slate(), NOW.plus(Duration.ofDays(7)).plusMillis(1)).promotedRecently(), 0);
    }

    private static void refusesBadEntries() {
        Instant inSeconds = Instant.ofEpochMilli(NOW.getEpochSecond());
        List<Runnable> mistakes = List.of(
            () -> HISTORY.with(slate("x"), inSeconds),
            () -> HISTORY.with(slate(""), NOW),
            () -> HISTORY.withSkip("t", inSeconds),
            () -> new History.Promotion("x", NOW.getEpochSecond(), 0),
            () -> new History(List.of(), 0, Map.of("t", NOW.getEpochSecond())),
            () -> new History(null, 0, Map.of(), List.of(NOW.getEpochSecond())),
            () -> new History(null, 0, Map.of(), Arrays.asList((Long) null)),
            () -> new History(null, 0, Map.of()));
        for (Runnable mistake : mistakes) {
            try {
                mistake.run();
                throw new AssertionError("mistake " + mistakes.indexOf(mistake) + " was accepted");
            } catch (IllegalArgumentException e) {
                Retries.check(e.getMessage().startsWith("the listener's history is invalid"), true);
            }
        }
    }

    private static void isSent() throws Exception {
        BuildSlateResponse built = BuildSlateResponse.getDefaultInstance();
        try (Prepared node = new Prepared(built, built, built)) {
            node.client.buildSlate(request().history(History.EMPTY), 1, HoldOut.NONE, DEADLINE);
            node.client.buildOwnSlate(request().history(History.EMPTY), 1, List.of(), HoldOut.NONE, DEADLINE);
            node.client.buildSlate(request(), 1, HoldOut.NONE, DEADLINE);
            Retries.check(node.slates.stream().map(BuildSlateRequest::hasHistory).toList(), List.of(true, true, false));
        }
        // The history also goes with both calls of a scored slate.
        GetScoresResponse scored = GetScoresResponse.getDefaultInstance();
        try (Prepared node = new Prepared(built, scored, FinishSlateResponse.getDefaultInstance())) {
            RankRequest request = request().history(HISTORY).skippedTrackIds(List.of("a", "elsewhere"));
            node.client.buildSlate(request, 1, HoldOut.NONE, DEADLINE);
            node.client.buildScoredSlate(request, scores -> List.of("a"), List.of(), HoldOut.NONE, DEADLINE);
            List<BuildSlateRequest> requests =
                List.of(node.slates.get(0), node.scores.get(0).getSlate(), node.finishes.get(0).getSlate());
            for (BuildSlateRequest sent : requests) {
                Retries.check(sent.getHistory(), HISTORY.toMessage());
                Retries.check(sent.getSkippedTrackIdsList(), List.of("a", "b"));
                Retries.check(sent.getPromotedRecently(), 2);
            }
        }
    }

    private static RankRequest request() {
        return new RankRequest("anna", "radio", "SE").add("a", 1.0).add("b", 0.9).add("c", 0.8);
    }

    /** Returns a slate with a hold-out of each campaign. */
    private static Slate slate(String... campaigns) {
        List<Placement> heldOut = List.of(campaigns).stream()
            .map(campaign -> Placement.newBuilder().setCampaign(campaign).setToken(token(campaign)).build())
            .toList();
        return new Slate(List.of(), List.of(), heldOut, 0, Optional.empty());
    }

    private static ByteString token(String campaign) {
        return ByteString.copyFromUtf8(campaign);
    }

    private static String campaigns(History history) {
        return String.join(" ", history.toMessage().getCampaignsList());
    }
}
