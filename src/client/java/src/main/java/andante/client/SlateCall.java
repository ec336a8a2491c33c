package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.SlateServiceGrpc;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** One call for a finished slate, with its attempts. Only the reply that is played can bill, so any may be repeated. */
final class SlateCall {
    /** What differs between a sorted slate and a ranker's own one. */
    interface Kind {
        /** Returns the request, or nothing if no node can build this slate. */
        Optional<BuildSlateRequest> request(HoldOut holdOut);

        /** Returns the result for a slate that has no request. */
        Slate unsent();

        /** Returns the slate in the ranker's own order. */
        Slate withoutPromotion();

        /** Returns the slate that a node has built. */
        Slate promoted(BuildSlateResponse reply);
    }

    private final Client client;
    private final Kind kind;
    private final Duration deadline;
    private final Time left;
    private final Optional<BuildSlateRequest> request;
    private final CompletableFuture<Slate> result = new CompletableFuture<>();

    SlateCall(Client client, Kind kind, HoldOut holdOut, Duration deadline) {
        this.client = client;
        this.kind = kind;
        this.deadline = deadline;
        left = new Time(deadline);
        request = kind.request(holdOut);
    }

    /** Makes the call on this thread. */
    Slate run() {
        if (request.isEmpty()) {
            return kind.unsent();
        }
        try {
            client.outage.check(client);
        } catch (StatusRuntimeException e) {
            return withoutPromotion(e);
        }
        try {
            return answered(repeat(request.get()));
        } catch (StatusRuntimeException e) {
            return failed(e);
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
        if (request.isEmpty()) {
            return CompletableFuture.completedFuture(kind.unsent());
        }
        try {
            client.outage.check(client);
            attempt(request.get());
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
        } else {
            result.complete(failed(error));
        }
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
        if (request.orElseThrow().getOwnSlate() && !reply.getKeptOwnSlate()) {
            client.release(reply);
            String problem = "the node has not kept the order of the slate. Upgrade every node to 0.8.0 or later";
            return withoutPromotion(Status.FAILED_PRECONDITION.withDescription(problem).asRuntimeException());
        }
        return kind.promoted(reply);
    }

    private Slate failed(StatusRuntimeException last) {
        StatusRuntimeException error = client.explained(last);
        client.outage.recordFailure(client, error, request.orElseThrow(), deadline);
        return withoutPromotion(error);
    }

    private Slate withoutPromotion(StatusRuntimeException error) {
        return kind.withoutPromotion().withError(error);
    }
}
