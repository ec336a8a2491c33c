import andante.client.BatcherConfig;
import andante.client.Client;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.OutcomeBatcher;
import andante.client.RankRequest;
import andante.client.Slate;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A program that uses what the Java client 0.6.0 added. It must compile and pass with every later version, so never
 * edit it. Its argument is the address of a node with a campaign that pays 0.02 for a stream of "promoted".
 */
final class Version06 {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            OutcomeEvent played = Events.played(promote(client), MINUTE);
            bill(client, played);
            repeatAndClose(client, played);
        }
        BatcherConfig config = BatcherConfig.DEFAULT;
        check(List.of(config.batchEvents(), config.batchesInFlight(), config.pendingEvents()), List.of(500, 4, 10_000));
        check(config.maxAge(), Duration.ofMillis(10));
        System.out.println("passed");
    }

    /** Pacing may pass over a request, so a ranker cannot count on any single one. */
    private static ByteString promote(Client client) throws InterruptedException {
        RankRequest request = new RankRequest("anna", "radio", "SE").add("hit", 3).add("other", 1).add("promoted", 0.9);
        for (int tries = 0; tries < 1_200; tries++) {
            Slate slate = client.slate(request, 2, HoldOut.NONE, MINUTE, MINUTE);
            if (!slate.placements().isEmpty()) {
                return slate.placements().get(0).getToken();
            }
            Thread.sleep(100);
        }
        throw new AssertionError("the campaign promotes nothing");
    }

    private static void bill(Client client, OutcomeEvent played) throws InterruptedException {
        try (OutcomeBatcher outcomes = new OutcomeBatcher(client)) {
            CompletableFuture<OutcomeResult> receipt = outcomes.send(played);
            outcomes.flush();
            check(receipt.join().getBilledMicros(), 20_000L);
        }
    }

    private static void repeatAndClose(Client client, OutcomeEvent played) throws InterruptedException {
        OutcomeBatcher outcomes = new OutcomeBatcher(client, new BatcherConfig(10, Duration.ZERO, 1, 100));
        Optional<CompletableFuture<OutcomeResult>> receipt = outcomes.trySend(played, MINUTE);
        outcomes.close();
        check(receipt.orElseThrow().join().getStatus().name(), "OUTCOME_STATUS_DUPLICATE");
        try {
            outcomes.send(played);
            throw new AssertionError("a closed batcher accepted an event");
        } catch (IllegalStateException refused) {
            check(outcomes.pendingEvents(), 0);
        }
    }

    private static void check(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }
}
