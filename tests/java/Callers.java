import andante.client.Client;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import io.grpc.Context;
import io.grpc.Status;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/** Checks that one caller's headers, deadline or request never affect the calls of another. */
final class Callers {
    private static final Duration DEADLINE = Retries.DEADLINE;
    /** The shortest deadline whose expiry begins an outage by itself. */
    static final Duration BRIEF = Duration.ofMillis(250);

    private Callers() {}

    static void check() throws Exception {
        aCallThatCausesItsOwnFailureBeginsNoOutage();
        anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status.UNAVAILABLE);
        anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status.UNIMPLEMENTED);
    }

    private static void aCallThatCausesItsOwnFailureBeginsNoOutage() throws Exception {
        ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
        try (Prepared node = new Prepared()) {
            node.rule = (request, parent) -> parent == null && listenerOf(request).length() < 100
                ? replyUnlessHasty(request)
                : Status.INTERNAL;
            List<Callable<Slate>> oddCalls = List.of(
                () -> Retries.slate(node.client.withHeader("traceparent", "odd"), "anna", BRIEF),
                () -> Retries.slate(node.client, "hasty", Duration.ofMillis(10)),
                () -> Context.current().withDeadlineAfter(10, TimeUnit.MILLISECONDS, timer)
                    .call(() -> Retries.slate(node.client, "hasty", BRIEF)),
                () -> Retries.slate(node.client, "x".repeat(200_000), BRIEF));
            for (Callable<Slate> oddCall : oddCalls) {
                Retries.check(oddCall.call().error().isPresent(), true);
                Retries.check(Retries.slate(node.client, "anna", DEADLINE).error(), Optional.empty());
            }
        } finally {
            timer.shutdownNow();
        }
    }

    private static void anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status withoutRoute) throws Exception {
        try (Prepared node = new Prepared()) {
            Client routed = node.client.withHeader("traceparent", "route");
            node.rule = (request, route) -> route == null ? withoutRoute : Status.UNAVAILABLE;
            until(() -> {
                String listener = "listener-" + node.slates.size();
                Retries.slate(routed, listener, BRIEF);
                return node.slates.stream().noneMatch(sent -> sent.getListenerId().equals(listener));
            });
            node.rule = (request, route) -> route == null ? withoutRoute : replyUnlessHasty(request);
            until(() -> Retries.slate(routed, "anna", DEADLINE).error().isEmpty());
        }
    }

    static void until(Callable<Boolean> condition) throws Exception {
        Instant until = Instant.now().plus(DEADLINE);
        while (!condition.call()) {
            Retries.check(Instant.now().isBefore(until), true);
            Thread.yield();
        }
    }

    private static Object replyUnlessHasty(Object request) {
        if (listenerOf(request).equals("hasty")) {
            return Prepared.SILENCE;
        }
        return BuildSlateResponse.getDefaultInstance();
    }

    private static String listenerOf(Object request) {
        return ((BuildSlateRequest) request).getListenerId();
    }
}
