package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

final class TimeTest {
    @Test
    void suspensionCountsAndABackwardStepDoesNot() throws Exception {
        Moment end = new Moment(0, 50_000).plus(10_000_000_000L);
        assertEquals(9_000_000_000L, end.nanosAfter(new Moment(1_000_000_000, 51_000)));
        assertTrue(end.nanosAfter(new Moment(1_000_000_000, 61_000)) < 0);
        assertTrue(end.nanosAfter(new Moment(11_000_000_000L, 0)) < 0);
    }

    @Test
    void backoffDoublesUpToASecond() throws Exception {
        assertEquals(50_000_000, Backoff.nanos(0, 0));
        assertEquals(50_000_000, Backoff.nanos(1, 1));
        assertEquals(1_000_000_000, Backoff.nanos(Integer.MAX_VALUE, 0));
    }
}
