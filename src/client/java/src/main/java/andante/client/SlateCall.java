package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.ScoreRequest;
import andante.v1.SlateServiceGrpc;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** One call for a finished slate, with its attempts. Only the reply that is played can bill, so any may be repeated. */
final class SlateCall {
    private static final int FALLBACK_THREADS = 32;
    private static final int FALLBACKS_WAITING = 1_024;
    /** Runs the asynchronous slates that need offers and claims. Its threads start only when they are needed. */
    private static final Executor FALLBACKS = new ThreadPoolExecutor(
        FALLBACK_THREADS, FALLBACK_THREADS, 0, TimeUnit.SECONDS, new ArrayBlockingQueue<>(FALLBACKS_WAITING), task -> {
            Thread thread = new Thread(task, "andante-slates");
            thread.setDaemon(true);
            return thread;
        });

    private final Client client;
    private final ScoreRequest given;
    private final int size;
    private final HoldOut holdOut;
    private final Duration deadline;
    private final Time left;
    /** It is present if the slate must keep the ranker's order, which rules out offers and claims. */
    private final Optional<OwnSlate> own;
    private final Optional<BuildSlateRequest> request;
    private final CompletableFuture<Slate> result = new CompletableFuture<>();

    private SlateCall(
            Client client, ScoreRequest given, int size, Optional<OwnSlate> own, HoldOut holdOut, Duration deadline) {
        this.client = client;
        this.given = given;
        this.own = own;
        this.size = size;
        this.holdOut = holdOut;
        this.deadline = deadline;
        left = new Time(deadline);
        request = own.isPresent() ? own.get().request(holdOut) : SlateMessages.request(given, size, holdOut);
    }

    static SlateCall sorted(Client client, RankRequest request, int size, HoldOut holdOut, Duration deadline) {
        return new SlateCall(client, request.toScoreRequest(), size, Optional.empty(), holdOut, deadline);
    }

    static SlateCall own(
            Client client, RankRequest request, int size, Collection<String> pinned, HoldOut holdOut,
            Duration deadline) {
        ScoreRequest given = request.toScoreRequest();
        return new SlateCall(client, given, size, Optional.of(new OwnSlate(given, size, pinned)), holdOut, deadline);
    }

    /** Makes the call on this thread. */
    Slate run() {
        if (request.isEmpty()) {
            return own.isPresent() ? own.get().unsent() : withOffers();
        }
        try {
            client.outage.check(client);
        } catch (StatusRuntimeException e) {
            return withoutPromotion(e);
        }
        try {
            return answered(repeat(request.get()));
        } catch (StatusRuntimeException e) {
            return needsOffers(e) ? withOffers() : failed(e);
        }
    }

    private BuildSlateResponse repeat(BuildSlateRequest sent) {
        while (true) {
            try {
                return SlateServiceGrpc.newBlockingStub(client.channel())
                    .withWaitForReady()
                    .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS)
                    .buildSlate(sent);
            } catch (StatusRuntimeException e) {
                if (!mayRepeat(e) || !left.pause()) {
                    throw e;
                }
            }
        }
    }

    /** Makes the call without blocking this thread. */
    CompletableFuture<Slate> start() {
        if (request.isEmpty() && own.isPresent()) {
            return CompletableFuture.completedFuture(own.get().unsent());
        }
        try {
            client.outage.check(client);
            request.ifPresentOrElse(this::attempt, this::startWithOffers);
        } catch (StatusRuntimeException e) {
            result.complete(withoutPromotion(e));
        }
        return result;
    }

    private void attempt(BuildSlateRequest sent) {
        SlateServiceGrpc.newStub(client.channel())
            .withWaitForReady()
            .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS)
            .buildSlate(sent, new StreamObserver<>() {
                @Override
                public void onNext(BuildSlateResponse reply) {
                    result.complete(answered(reply));
                }

                @Override
                public void onError(Throwable cause) {
                    Status status = Status.fromThrowable(cause);
                    afterFailure(sent, status.asRuntimeException(Status.trailersFromThrowable(cause)));
                }

                @Override
                public void onCompleted() {
                    if (!result.isDone()) {
                        onError(Status.INTERNAL.withDescription("the reply has no message").asRuntimeException());
                    }
                }
            });
    }

    private void afterFailure(BuildSlateRequest sent, StatusRuntimeException error) {
        if (result.isDone()) {
            return;
        }
        long pauseMs = mayRepeat(error) ? left.nextPauseMs() : -1;
        if (pauseMs >= 0) {
            Runnable again = Context.current().wrap(() -> attempt(sent));
            CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, Runnable::run).execute(again);
        } else if (needsOffers(error)) {
            startWithOffers();
        } else {
            result.complete(failed(error));
        }
    }

    private boolean needsOffers(StatusRuntimeException error) {
        return own.isEmpty() && error.getStatus().getCode() == Status.Code.UNIMPLEMENTED;
    }

    private void startWithOffers() {
        try {
            result.completeAsync(this::withOffers, Context.current().fixedContextExecutor(FALLBACKS));
        } catch (RejectedExecutionException e) {
            Status status = Status.RESOURCE_EXHAUSTED.withDescription("too many slates wait for offers and claims");
            result.complete(withoutPromotion(status.asRuntimeException()));
        }
    }

    private Slate withOffers() {
        Duration half = Duration.ofNanos(left.until.timeRemaining(TimeUnit.NANOSECONDS) / 2);
        return client.slate(new RankRequest(given), size, holdOut, half, half);
    }

    /** A call that its own caller has cancelled is not repeated. */
    private static boolean mayRepeat(StatusRuntimeException error) {
        return Client.REPEATED.contains(error.getStatus().getCode())
            && !Context.current().isCancelled()
            && !Thread.currentThread().isInterrupted();
    }

    private Slate answered(BuildSlateResponse reply) {
        client.outage.recordAnswer();
        client.logInvalidCandidates(reply.getInvalidCandidates());
        if (own.isPresent() && reply.getKeptOwnSlate()) {
            return own.get().promoted(reply);
        }
        Slate sorted = SlateMessages.slate(given, reply, given.getTrackIdsCount() > Candidates.MAX);
        if (own.isEmpty()) {
            return Pins.restore(given, sorted);
        }
        client.release(sorted.issued());
        return withoutPromotion(Refusals.tooOld("own slates", null));
    }

    private Slate failed(StatusRuntimeException last) {
        StatusRuntimeException error =
            client.explained(own.isPresent() ? Refusals.explainMethod(last, "own slates") : last);
        client.outage.recordFailure(client, error, request.orElseThrow(), deadline, Client.CLAIM_DEADLINE);
        return withoutPromotion(error);
    }

    private Slate withoutPromotion(StatusRuntimeException error) {
        if (own.isPresent()) {
            return own.get().unchanged().withError(error);
        }
        return Slate.of(new RankRequest(given).withoutOffers().shortlist(size, List.of()), size).withError(error);
    }
}
