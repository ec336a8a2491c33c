import andante.client.Client;
import andante.client.Events;
import andante.client.History;
import andante.client.HoldOut;
import andante.client.OutcomeBatcher;
import andante.client.PlacementIds;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * A program that uses what the guides of the Java client 0.8.0 teach. Edit it only for a break in the changelog. Its
 * argument is the address of a node with a campaign that pays 0.02 for a stream of "promoted".
 */
final class Version08 {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] args) throws Exception {
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            bill(client, buildSlate(client.withHeader("x-team", "radio")));
            keepAnOwnSlateAndAHistory(client);
            holdOut(client);
            fail(client);
        }
        System.out.println("passed");
    }

    /** These calls need TLS or have short deadlines, so they are only compiled. */
    static List<Object> otherOverloads(Client client, List<String> nodes, byte[] caPem, RankRequest request) {
        return List.of(
            Client.connect(nodes, caPem, "token"),
            Client.connectWithTokens(nodes, caPem, () -> "token"),
            client.buildSlate(request, 2, HoldOut.NONE),
            client.buildSlateAsync(request, 2, HoldOut.NONE),
            client.buildOwnSlate(request, 2, List.of(), HoldOut.NONE),
            client.report(List.of()),
            client.channel());
    }

    private static RankRequest request(String listener, String market) {
        return new RankRequest(listener, "radio", market).add("other", 1).add("hit", 3).add("promoted", 0.99);
    }

    private static ByteString buildSlate(Client client) throws InterruptedException {
        Slate slate = untilPlaced(() -> client.buildSlate(request("anna", "SE"), 2, HoldOut.NONE, MINUTE));
        check(ids(slate.tracks()), List.of("hit", "promoted"));
        check(ids(slate.displaced()), List.of("other"));
        RankRequest deep = request("anna", "SE").organicDepth(3).model("next");
        check(ids(client.buildSlateAsync(deep, 2, HoldOut.NONE, MINUTE).join().tracks()), List.of("hit", "other"));
        return slate.tracks().get(1).placement().orElseThrow().getToken();
    }

    private static void bill(Client client, ByteString token) throws Exception {
        try (OutcomeBatcher outcomes = new OutcomeBatcher(client)) {
            CompletableFuture<OutcomeResult> receipt = outcomes.send(Events.played(token, MINUTE));
            outcomes.flush();
            check(receipt.join().getBilledMicros(), 20_000L);
            check(receipt.join().getPlacementId(), PlacementIds.of(token));
        }
        List<OutcomeEvent> again = List.of(Events.skipped(token, MINUTE), Events.saved(token), Events.notUsed(token));
        check(client.report(again, MINUTE).stream().mapToLong(OutcomeResult::getBilledMicros).sum(), 0L);
    }

    private static void keepAnOwnSlateAndAHistory(Client client) throws InterruptedException {
        RankRequest request = request("ben", "SE").history(History.EMPTY);
        Slate slate = untilPlaced(() -> client.buildOwnSlate(request, 2, List.of("hit"), HoldOut.NONE, MINUTE));
        check(ids(slate.tracks()), List.of("promoted", "hit"));

        Instant now = Instant.now();
        History history = History.EMPTY.with(slate, now).withSkip("other", now).forgetting(now, now);
        check(history.promotedRecently(), 1);
        check(history.skippedTrackIds(), List.of("other"));
        check(history.withNotUsed(slate.placements().get(0).getToken()).promotedRecently(), 0);
    }

    private static void holdOut(Client client) throws InterruptedException {
        // This share holds out Anna.
        Slate slate = untilPlaced(() -> client.buildSlate(request("anna", "SE"), 2, new HoldOut(0.6), MINUTE));
        check(ids(slate.tracks()), List.of("hit", "other"));
        check(slate.heldOut().get(0).getTrackId(), "promoted");
    }

    private static void fail(Client client) {
        Slate slate = client.buildSlate(request("anna", "no market"), 1, HoldOut.NONE, MINUTE);
        check(ids(slate.tracks()), List.of("hit"));
        check(slate.error().orElseThrow().getStatus().getCode(), Status.Code.INVALID_ARGUMENT);
        try {
            client.withHeader("authorization", "mine");
            throw new AssertionError("a reserved header was accepted");
        } catch (IllegalArgumentException refused) {
            check(refused.getMessage().contains("authorization"), true);
        }
    }

    private static Slate untilPlaced(Supplier<Slate> attempt) throws InterruptedException {
        return until(attempt, slate -> !slate.placements().isEmpty() || !slate.heldOut().isEmpty());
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
