package andante.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Pattern;

/** A header that the caller adds to its calls. */
final class Header implements ClientInterceptor {
    /** The client or gRPC sets these headers, and all that begin with {@code grpc-}. */
    private static final Set<String> RESERVED =
        Set.of("authorization", Home.CLUSTER.name(), "content-type", "te", "user-agent");
    private static final Pattern NAME = Pattern.compile("[0-9a-z_.-]+");
    private static final Pattern VALUE = Pattern.compile("[ -~]*");

    private final Metadata.Key<String> key;
    private final String value;

    Header(String name, String value) {
        String lowerName = name.toLowerCase(Locale.ROOT);
        if (!NAME.matcher(lowerName).matches() || lowerName.endsWith(Metadata.BINARY_HEADER_SUFFIX)) {
            throw invalid(name, "this is not the name of a text header");
        }
        if (RESERVED.contains(lowerName) || lowerName.startsWith("grpc-")) {
            throw invalid(name, "the client sets it itself");
        }
        if (value == null || !VALUE.matcher(value).matches()) {
            throw invalid(name, "its value must be printable ASCII");
        }
        this.key = Metadata.Key.of(lowerName, Metadata.ASCII_STRING_MARSHALLER);
        this.value = value;
    }

    private static IllegalArgumentException invalid(String name, String why) {
        return new IllegalArgumentException("the header \"" + name + "\" is invalid: " + why);
    }

    @Override
    public <Q, A> ClientCall<Q, A> interceptCall(MethodDescriptor<Q, A> method, CallOptions options, Channel next) {
        return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
            @Override
            public void start(Listener<A> listener, Metadata headers) {
                // The header that was added last comes here first, and replaces earlier ones of its name.
                if (!headers.containsKey(key)) {
                    headers.put(key, value);
                }
                super.start(listener, headers);
            }
        };
    }
}
