import andante.client.Client;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.OutcomeBatcher;
import andante.client.RankRequest;
import andante.v1.Placement;
import java.time.Duration;
import java.util.List;

/** The ranker of {@code src/docs/integrate/testing.md} in Java. {@code tests/system/own_ranker.rs} runs it under faults. */
final class CheckedRanker {
    public static void main(String[] args) throws Exception {
        try (Client client = Client.connectPlain(List.of(System.getenv("ANDANTE_ADDR").split(",")));
                OutcomeBatcher outcomes = new OutcomeBatcher(client)) {
            for (int number = 0; number < 200; number++) {
                RankRequest request = new RankRequest("listener-" + number / 2, "radio", "SE");
                request.add("other-7", 1.4).add("other-8", 1.0).add("nl-01", 0.9);
                var slate = client.buildSlate(request, 2, HoldOut.NONE, Duration.ofSeconds(30));
                for (Placement placement : slate.placements()) {
                    outcomes.send(Events.played(placement.getToken(), Duration.ofSeconds(number % 3 == 0 ? 5 : 187)));
                }
            }
        }
    }
}
