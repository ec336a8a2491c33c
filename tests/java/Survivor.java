import andante.client.Client;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.OutcomeBatcher;
import andante.client.RankRequest;
import andante.v1.Placement;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/** Gets a placement, and reports its play after a line on standard input. The credentials are in the current folder. */
final class Survivor {
    public static void main(String[] args) throws Exception {
        List<String> addresses = List.of(System.getenv("ANDANTE_ADDR"));
        try (Client client = Client.connectWithCredentials(addresses, () -> Files.readAllBytes(Path.of("ca.pem")), Survivor::token);
                OutcomeBatcher outcomes = new OutcomeBatcher(client)) {
            RankRequest request =
                new RankRequest("ben", "radio", "SE").add("other-7", 1.4).add("other-8", 0.95).add("nl-01", 0.949);
            Optional<Placement> placement = Optional.empty();
            while (placement.isEmpty()) {
                placement = client.buildSlate(request, 2, HoldOut.NONE, Duration.ofSeconds(60)).tracks().get(1).placement();
            }
            System.out.println("placed");
            var unused = System.in.read();
            var receipt = outcomes.send(Events.played(placement.get().getToken(), Duration.ofSeconds(187)));
            System.out.println("queued");
            System.out.println(receipt.get(120, TimeUnit.SECONDS).getStatus());
        }
    }

    private static String token() {
        try {
            return Files.readString(Path.of("token"));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
