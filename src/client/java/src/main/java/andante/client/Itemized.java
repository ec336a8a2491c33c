package andante.client;

import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeServiceGrpc.OutcomeServiceBlockingStub;
import andante.v1.OutcomeStatus;
import andante.v1.ReportRequest;
import andante.v1.ReversalResult;
import andante.v1.ReversalStatus;
import andante.v1.ReverseRequest;
import java.util.List;
import java.util.function.Function;

/**
 * A call with one result for each item. The client sends an item again while its status is UNAVAILABLE or UNKNOWN.
 *
 * @param <I> the type of the items
 * @param <R> the type of their results
 */
interface Itemized<I, R> {
    /** Makes one attempt. */
    List<R> send(OutcomeServiceBlockingStub stub, List<I> items, boolean isRetry);

    /** Returns the result of an item whose reply was lost. */
    R unknown(String detail);

    boolean isUnknown(R result);

    boolean isUnavailable(R result);

    /** Corrects an answer for an item that an earlier attempt may have applied. UNAVAILABLE becomes UNKNOWN. */
    R afterUnknown(R answer);

    /** The call Report. If it is {@code patient}, that applies only to its first attempt. */
    record Report(boolean patient) implements Itemized<OutcomeEvent, OutcomeResult> {
        @Override
        public List<OutcomeResult> send(OutcomeServiceBlockingStub stub, List<OutcomeEvent> events, boolean isRetry) {
            ReportRequest.Builder request = ReportRequest.newBuilder().addAllEvents(events);
            return stub.report(request.setPatient(patient && !isRetry).build()).getResultsList();
        }

        @Override
        public OutcomeResult unknown(String detail) {
            return OutcomeResult.newBuilder().setStatus(OutcomeStatus.OUTCOME_STATUS_UNKNOWN).setDetail(detail).build();
        }

        @Override
        public boolean isUnknown(OutcomeResult result) {
            return result.getStatus() == OutcomeStatus.OUTCOME_STATUS_UNKNOWN;
        }

        @Override
        public boolean isUnavailable(OutcomeResult result) {
            return result.getStatus() == OutcomeStatus.OUTCOME_STATUS_UNAVAILABLE;
        }

        @Override
        public OutcomeResult afterUnknown(OutcomeResult answer) {
            return (isUnavailable(answer) ? unknown(answer.getDetail()) : answer).toBuilder().setRetried(true).build();
        }
    }

    /** The call Reverse. {@code request} builds the request for some of the plays. */
    record Reverse<I>(Function<List<I>, ReverseRequest> request) implements Itemized<I, ReversalResult> {
        @Override
        public List<ReversalResult> send(OutcomeServiceBlockingStub stub, List<I> plays, boolean isRetry) {
            return stub.reverse(request.apply(plays)).getResultsList();
        }

        @Override
        public ReversalResult unknown(String detail) {
            ReversalStatus status = ReversalStatus.REVERSAL_STATUS_UNKNOWN;
            return ReversalResult.newBuilder().setStatus(status).setDetail(detail).build();
        }

        @Override
        public boolean isUnknown(ReversalResult result) {
            return result.getStatus() == ReversalStatus.REVERSAL_STATUS_UNKNOWN;
        }

        @Override
        public boolean isUnavailable(ReversalResult result) {
            return result.getStatus() == ReversalStatus.REVERSAL_STATUS_UNAVAILABLE;
        }

        @Override
        public ReversalResult afterUnknown(ReversalResult answer) {
            return isUnavailable(answer) ? unknown(answer.getDetail()) : answer;
        }
    }
}
