package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

final class JsonReaderTest {
    private static final String DIFFERENCES = "[{\"holds\":[{\"name\":\"\\\"]}\\\\\",\"other\":null}], \"number\":7}]";
    private static final String BODY = "{\"lost\":[1, 2],\"differences\": " + DIFFERENCES + ",\"repeat\":[]}";

    @Test
    void listIsKeptAsItWasSent() {
        Response response = Response.parseJson(200, BODY + "\n");
        assertEquals(DIFFERENCES, response.text("differences"));
        assertEquals(7, response.number("differences.0.number"));
        assertEquals(List.of(1L, 2L), response.numbers("lost"));
        assertEquals(List.of(), response.numbers("repeat"));
    }

    @Test
    void cutOrDeepTextHasNoFields() {
        for (int length = 0; length < BODY.length(); length++) {
            assertEquals(Map.of(), JsonReader.read(BODY.substring(0, length)));
        }
        assertEquals(Map.of(), JsonReader.read("[".repeat(100_000)));
    }
}
