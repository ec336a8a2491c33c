import andante.client.ClaimOptions;
import andante.client.Client;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.ListenerHistory;
import andante.client.PlacementIds;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * A program that was written against the Java client 0.5.0. It must compile and pass with every later version, so never
 * edit it. Its argument is the address of a node with a campaign that pays 0.02 for a stream of "promoted".
 */
final class Version05 {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            billAndReverse(client, promote(client));
            holdOutStepByStep(client);
            fail(client);
        }
        System.out.println("passed");
    }

    /** These calls need TLS or have short deadlines, so they are only compiled. */
    static List<Object> otherOverloads(Client client, List<String> nodes, byte[] caPem, RankRequest request) {
        return List.of(
            Client.connect(nodes, caPem, "token"),
            Client.connect(nodes, caPem, "token", "name"),
            Client.connectWithTokens(nodes, caPem, () -> "token"),
            Client.connectWithTokens(nodes, caPem, () -> "token", "name"),
            client.slate(request, 1, HoldOut.NONE),
            client.promote(request, 1, new HoldOut(0.1)),
            client.rank(request),
            client.score(request.toScoreRequest()),
            client.claimOffers(List.of()),
            client.claimOffers(List.of(), new ClaimOptions(false, MINUTE, 1, true)),
            client.report(List.of()),
            client.reverse(List.of(), "fraud"),
            client.reverseById(List.of(), "fraud"),
            client.channel());
    }

    private static RankRequest request(String market) {
        return new RankRequest("anna", "radio", market)
            .add("hit", 3).add("other", 1).add("promoted", 0.9)
            .slateLength(2).cutoff(0).organicDepth(0).model("").arm(0).requestId("")
            .promotedRecently(0).skippedTrackIds(List.of()).history(ListenerHistory.EMPTY);
    }

    private static ByteString promote(Client client) throws InterruptedException {
        Slate slate = until(
            () -> client.slate(request("SE"), 2, HoldOut.NONE, MINUTE, MINUTE), it -> !it.placements().isEmpty());
        check(ids(slate.tracks()), List.of("hit", "promoted"));
        check(ids(slate.displaced()), List.of("other"));
        check(slate, new Slate(slate.tracks(), slate.displaced(), List.of(), slate.listenerCost(), Optional.empty()));
        check(slate.tracks().get(0), new Ranking.Track(0, "hit", 3, Optional.empty(), Optional.empty()));
        Instant now = Instant.ofEpochMilli(10);
        ListenerHistory history = ListenerHistory.EMPTY.with(slate, now).withSkip("hit", now).forgetting(now, now);
        check(history, new ListenerHistory(List.of(10L), Map.of("hit", 10L)));
        check(List.of(history.promotedRecently(), history.skippedTrackIds()), List.of(1, List.of("hit")));
        return slate.placements().get(0).getToken();
    }

    private static void billAndReverse(Client client, ByteString token) {
        OutcomeEvent played = Events.byNewListener(Events.played(token, MINUTE));
        OutcomeResult billed = client.report(List.of(Events.impression(token), played), MINUTE).get(1);
        check(billed.getBilledMicros(), 20_000L);
        check(billed.getPlacementId(), PlacementIds.of(token));
        List<OutcomeEvent> again = List.of(
            Events.playing(token, MINUTE), Events.skipped(token, MINUTE), Events.saved(token), Events.notUsed(token));
        check(client.report(again, MINUTE).stream().mapToLong(OutcomeResult::getBilledMicros).sum(), 0L);
        check(client.reverseById(List.of(PlacementIds.of(token)), "fraud", MINUTE).get(0).getCreditedMicros(), 20_000L);
        check(client.reverse(List.of(token), "fraud", MINUTE).get(0).getStatus().name(), "REVERSAL_STATUS_DUPLICATE");
    }

    private static void holdOutStepByStep(Client client) throws InterruptedException {
        ClaimOptions options = new ClaimOptions(true, Duration.ZERO, 2, true, 0, 0.5);
        Supplier<Ranking> attempt = () -> {
            Ranking offered = client.rank(request("SE"), MINUTE);
            return offered.withClaims(client.claimOffers(offered.movedInto(2), options, MINUTE));
        };
        Ranking ranking = until(attempt, it -> !it.heldOut().isEmpty());
        check(ids(Slate.of(ranking, 2).tracks()), List.of("hit", "other"));
        check(List.of(ranking.displaced(2), ranking.listenerCost(2)), List.of(List.of(), 0.0));

        Ranking plain = Ranking.of(List.of("hit"), List.of(3.0), List.of()).withoutLift("hit").withoutLiftsWithin(1);
        check(plain.tracks(), request("SE").withoutOffers().top(1));
        check(List.of(plain.offersIn(1), plain.protects("hit")), List.of(List.of(), false));
        check(ClaimOptions.DEFAULT.withSlateSize(2).withPromotedRecently(0), new ClaimOptions(false, Duration.ZERO, 2));
        check(ClaimOptions.HOLD_OUT, new ClaimOptions(true, Duration.ZERO));
        HoldOut half = new HoldOut(0.5, "salt");
        check(half.claimOptions("anna").holdOut(), half.contains("anna"));
    }

    private static void fail(Client client) {
        Slate slate = client.slate(request("no market"), 1, HoldOut.NONE, MINUTE, MINUTE);
        check(ids(slate.tracks()), List.of("hit"));
        check(slate.error().orElseThrow().getStatus().getCode(), Status.Code.INVALID_ARGUMENT);
        try {
            client.promote(request("no market"), 1, HoldOut.NONE, MINUTE, MINUTE);
            throw new AssertionError("the request was not refused");
        } catch (StatusRuntimeException refused) {
            check(refused.getStatus().getCode(), Status.Code.INVALID_ARGUMENT);
        }
        List<Duration> deadlines = List.of(Client.SCORE_DEADLINE, Client.CLAIM_DEADLINE, Client.REPORT_DEADLINE);
        check(deadlines.stream().map(Duration::toMillis).toList(), List.of(250L, 1_000L, 5_000L));
    }

    /** Pacing may pass over a request, so a ranker cannot count on any single one. */
    private static <T> T until(Supplier<T> attempt, Predicate<T> isWanted) throws InterruptedException {
        for (int tries = 0; tries < 1_200; tries++) {
            T result = attempt.get();
            if (isWanted.test(result)) {
                return result;
            }
            Thread.sleep(100);
        }
        throw new AssertionError("the campaign promotes nothing");
    }

    private static List<String> ids(List<Ranking.Track> tracks) {
        return tracks.stream().map(Ranking.Track::trackId).toList();
    }

    private static void check(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }
}
