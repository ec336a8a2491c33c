package andante.client;

import com.google.protobuf.ByteString;
import java.util.HexFormat;

/** Derives the id under which a placement appears in the feed and the decision log. */
public final class PlacementIds {
    private PlacementIds() {}

    /**
     * Returns the id of the placement with this token. It makes no call, and does not check the token's signature.
     *
     * @throws IllegalArgumentException if the bytes have neither the version nor the length of a token
     */
    public static String of(ByteString token) {
        int version = token.isEmpty() ? 0 : token.byteAt(0);
        if (version < 1 || version > 3 || token.size() != (version == 1 ? 58 : 64)) {
            throw new IllegalArgumentException("these " + token.size() + " bytes are not the token of a placement");
        }
        ByteString id = switch (version) {
            case 1 -> token.substring(6, 22).concat(token.substring(24, 26));
            case 2 -> token.substring(6, 24).concat(token.substring(32, 47));
            default -> token.substring(6, 24).concat(token.substring(32, 54)).concat(token.substring(1, 2));
        };
        return "p" + HexFormat.of().formatHex(id.toByteArray());
    }
}
