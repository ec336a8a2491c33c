import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import java.time.Duration;
import java.util.List;

/**
 * A program that uses what the Java client 0.7.0 added. It must compile and pass with every later version, so never
 * edit it. Its argument is the address of a node with a campaign that pays 0.02 for a stream of "promoted".
 */
final class Version07 {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            Slate promoted = promote(client.withHeader("x-team", "radio"));
            check(promoted.placements().get(0).getTrackId(), "promoted");

            RankRequest plain = new RankRequest("anna", "radio", "SE").add("a", 1).add("b", 3).add("c", 2);
            check(client.buildSlateAsync(plain, 2, HoldOut.NONE, MINUTE).join().tracks().size(), 2);
            // A call that misses the default deadline still returns a slate.
            check(client.buildSlateAsync(plain, 2, HoldOut.NONE).join().tracks().size(), 2);
            check(client.buildSlate(plain, 2, HoldOut.NONE).tracks().size(), 2);
            try {
                client.withHeader("authorization", "mine");
                throw new AssertionError("a reserved header was accepted");
            } catch (IllegalArgumentException refused) {
                System.out.println("passed");
            }
        }
    }

    /** Pacing may pass over a request, so a ranker cannot count on any single one. */
    private static Slate promote(Client client) throws InterruptedException {
        RankRequest request = new RankRequest("anna", "radio", "SE").add("hit", 3).add("other", 1).add("promoted", 0.9);
        for (int tries = 0; tries < 1_200; tries++) {
            Slate slate = client.buildSlate(request, 2, HoldOut.NONE, MINUTE);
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
