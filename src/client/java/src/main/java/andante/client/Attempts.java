package andante.client;

import andante.v1.SlateServiceGrpc.SlateServiceFutureStub;
import com.google.common.util.concurrent.ListenableFuture;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/**
 * The attempts of a call that a listener waits for. Only the reply that is played can bill, so any may be repeated.
 *
 * <p>Each attempt may take all of the remaining time. If its node may be frozen, a second attempt begins on another node
 * after half of that time, and the first reply wins. An overloaded node's refusal ends the call.
 */
final class Attempts<A> {
    /** It fails with a {@link StatusRuntimeException}. Cancelling it ends all attempts. */
    final CompletableFuture<A> result = new CompletableFuture<>();

    private final SlateServiceFutureStub stub;
    private final Function<SlateServiceFutureStub, ListenableFuture<A>> method;
    private final Affinity affinity;
    private final Time left;
    private final Context context = Context.current();
    private final Map<Affinity.Attempt, ListenableFuture<A>> running = new LinkedHashMap<>();
    /** Completes with true when it is due, and with false when it is no longer needed. */
    private CompletableFuture<Boolean> timer = CompletableFuture.completedFuture(false);

    Attempts(
            SlateServiceFutureStub stub,
            Function<SlateServiceFutureStub, ListenableFuture<A>> method,
            Affinity affinity,
            Duration deadline) {
        this.stub = stub.withWaitForReady();
        this.method = method;
        this.affinity = affinity;
        left = new Time(deadline);
        var unused = result.whenComplete((reply, error) -> stop());
    }

    synchronized void begin() {
        Affinity.Attempt attempt = affinity.new Attempt();
        Context previous = context.attach();
        ListenableFuture<A> reply;
        try {
            reply = method.apply(stub.withOption(Affinity.KEY, attempt).withDeadline(left.until));
        } finally {
            context.detach(previous);
        }
        running.put(attempt, reply);
        after(left.shareMs(), this::tryAnotherNode);
        reply.addListener(() -> ended(attempt, reply), Runnable::run);
    }

    private synchronized void tryAnotherNode() {
        if (left.until.isExpired()) {
            return;
        }
        if (running.keySet().stream().allMatch(Affinity.Attempt::suspect) && affinity.hasAnother()) {
            begin();
        } else {
            after(Math.max(1, left.shareMs()), this::tryAnotherNode);
        }
    }

    private synchronized void ended(Affinity.Attempt attempt, ListenableFuture<A> reply) {
        running.remove(attempt);
        StatusRuntimeException error;
        try {
            A answer = reply.get();
            attempt.end(null);
            result.complete(answer);
            return;
        } catch (ExecutionException e) {
            error = Status.fromThrowable(e).asRuntimeException(Status.trailersFromThrowable(e));
        } catch (CancellationException | InterruptedException e) {
            error = Status.CANCELLED.withCause(e).asRuntimeException();
        }
        attempt.end(error);
        if (!running.isEmpty() || result.isDone()) {
            return;
        }
        // A call that its own caller has cancelled is not repeated.
        boolean mayRepeat =
            Client.REPEATED.contains(error.getStatus().getCode()) && !Throttle.isOverloaded(error) && !context.isCancelled();
        long pauseMs = mayRepeat ? left.nextPauseMs() : -1;
        if (pauseMs >= 0) {
            after(pauseMs, this::begin);
        } else {
            result.completeExceptionally(error);
        }
    }

    /** Replaces the pending step with this one. */
    private void after(long delayMs, Runnable step) {
        timer.complete(false);
        CompletableFuture<Boolean> due = new CompletableFuture<>();
        timer = due;
        var unused = due.thenAccept(isDue -> {
            synchronized (this) {
                if (isDue && timer == due && !result.isDone()) {
                    step.run();
                }
            }
        });
        due.completeOnTimeout(true, delayMs, TimeUnit.MILLISECONDS);
    }

    private synchronized void stop() {
        timer.complete(false);
        List.copyOf(running.values()).forEach(reply -> reply.cancel(true));
    }
}
