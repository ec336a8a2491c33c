import andante.client.Client;
import andante.client.History;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/**
 * A program that uses what the Java client 0.8.0 added. It must compile and pass with every later version, so never
 * edit it. Its argument is the address of a node with a campaign that pays 0.02 for a stream of "promoted".
 */
final class Version08 {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            Slate slate = promote(client);
            check(slate.placements().get(0).getTrackId(), "promoted");

            History history = History.EMPTY.with(slate, Instant.now()).withSkip("other", Instant.now());
            check(history.promotedRecently(), 1);
            check(history.skippedTrackIds(), List.of("other"));
            check(history.withNotUsed(slate.placements().get(0).getToken()).promotedRecently(), 0);
            System.out.println("passed");
        }
    }

    /** Pacing may pass over a request, so a ranker cannot count on any single one. */
    private static Slate promote(Client client) throws InterruptedException {
        RankRequest request = new RankRequest("anna", "radio", "SE").add("other", 1).add("hit", 3).add("promoted", 0.9);
        for (int tries = 0; tries < 1_200; tries++) {
            Slate slate = client.buildOwnSlate(request.history(History.EMPTY), 2, List.of("hit"), HoldOut.NONE, MINUTE);
            if (!slate.placements().isEmpty()) {
                return slate;
            }
            Thread.sleep(100);
        }
        throw new AssertionError("the campaign promotes nothing");
    }

    private static void check(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }
}
