package andante.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.UnknownFieldSet;
import io.grpc.Metadata;
import io.grpc.StatusRuntimeException;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/**
 * Tells from a node's answer whether the node did any work.
 *
 * <p>The details of an error are messages of {@code google.rpc}. This class reads them by their field numbers, because
 * not every distribution of gRPC includes their generated classes.
 */
final class Refusals {
    private static final Metadata.Key<byte[]> DETAILS =
        Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER);
    /** A node gives these reasons only before it has done any work. */
    private static final Set<String> NOT_STARTED = Set.of("DRAINING", "OVERLOADED", "UNAVAILABLE");

    private Refusals() {}

    /** Returns whether the call is certain to have had no effect, and another attempt may succeed. */
    static boolean wasNotStarted(StatusRuntimeException error) {
        return error.getCause() instanceof Home.OtherCluster
            || error.getCause() instanceof Tokens.Replaced
            || reasons(error).anyMatch(NOT_STARTED::contains);
    }

    /** ErrorInfo has the reason in field 1 and the domain in field 2. */
    private static Stream<String> reasons(StatusRuntimeException error) {
        return details(error, "google.rpc.ErrorInfo")
            .filter(info -> text(info, 2).equals("andante"))
            .map(info -> text(info, 1));
    }

    /** Status.details is field 3. Each detail is an Any, with its type in field 1 and its message in field 2. */
    private static Stream<ByteString> details(StatusRuntimeException error, String type) {
        byte[] status = error.getTrailers() == null ? null : error.getTrailers().get(DETAILS);
        if (status == null) {
            return Stream.empty();
        }
        return field(ByteString.copyFrom(status), 3).stream()
            .filter(any -> text(any, 1).endsWith("/" + type))
            .flatMap(any -> field(any, 2).stream());
    }

    private static String text(ByteString message, int number) {
        return field(message, number).stream().findFirst().map(ByteString::toStringUtf8).orElse("");
    }

    /** Returns the strings or messages in a field. A damaged message has none. */
    private static List<ByteString> field(ByteString message, int number) {
        try {
            return UnknownFieldSet.parseFrom(message).getField(number).getLengthDelimitedList();
        } catch (InvalidProtocolBufferException e) {
            return List.of();
        }
    }
}
