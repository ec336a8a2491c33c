import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import com.sun.management.OperatingSystemMXBean;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.stream.IntStream;

/**
 * The Java ranker of {@code tests/bench/clients.py}. Its arguments are a node's address, the number of candidates and
 * the size of the slate. Each line of its input is a number of slates to build. It answers with the microseconds of CPU
 * time and the placements for one slate.
 */
final class SlateCost {
    private static final Duration DEADLINE = Duration.ofSeconds(30);

    public static void main(String[] args) throws Exception {
        List<String> tracks = IntStream.range(0, Integer.parseInt(args[1])).mapToObj("track-%016d"::formatted).toList();
        int size = Integer.parseInt(args[2]);
        OperatingSystemMXBean system = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        Random random = new Random(1);
        try (Client client = Client.connectPlain(List.of(args[0]))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                int slates = Integer.parseInt(line);
                double placements = 0;
                long beganNs = system.getProcessCpuTime();
                for (int i = 0; i < slates; i++) {
                    RankRequest request = new RankRequest("anna", "radio", "SE");
                    tracks.forEach(track -> request.add(track, 0.5 + random.nextDouble()));
                    Slate slate = client.buildSlate(request, size, HoldOut.NONE, DEADLINE);
                    if (slate.error().isPresent()) {
                        throw slate.error().get();
                    }
                    placements += slate.placements().size();
                }
                System.out.println((system.getProcessCpuTime() - beganNs) / 1e3 / slates + " " + placements / slates);
            }
        }
    }
}
