package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;

/**
 * The end of a {@link TimedLock} that stays held after its work, because the server has refused the delay. A TTL pauses
 * while no server runs, so the date is in the grant's note, and the grant's request ID follows from it: each client with
 * the same API key can release it at that date. Programs of different versions must agree on both forms.
 */
record ReleaseDate(String name, Instant date) {
    private static final String MARK = ": done, held until ";

    static Optional<ReleaseDate> ofNote(String name, String note) {
        int index = note.lastIndexOf(MARK);
        try {
            return index < 0
                    ? Optional.empty()
                    : Optional.of(new ReleaseDate(name, Instant.parse(note.substring(index + MARK.length()))));
        } catch (DateTimeParseException e) {
            return Optional.empty();
        }
    }

    String appendTo(String note) {
        return note + MARK + date;
    }

    String requestId() {
        return "until-" + UUID.nameUUIDFromBytes((date + " " + name).getBytes(UTF_8));
    }

    /** It cannot end a later grant of the lock. */
    Request release() {
        return Request.release(Map.of("name", name, "request_id", requestId()));
    }
}
