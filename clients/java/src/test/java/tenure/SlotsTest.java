package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

final class SlotsTest {
    @Test
    void freedSlotGoesToTheOldestWaiter() throws Exception {
        var slots = new Slots(1);
        var tickets =
                List.of(new CountDownLatch(1), new CountDownLatch(1), new CountDownLatch(1), new CountDownLatch(1));
        tickets.forEach(slots::enter);
        assertFalse(slots.leave(tickets.get(1)));
        assertFalse(slots.leave(tickets.get(0)));
        assertEquals(
                List.of(0L, 1L, 0L, 1L),
                tickets.stream().map(CountDownLatch::getCount).toList());
        assertFalse(slots.leave(tickets.get(2)));
        assertTrue(slots.leave(tickets.get(3)));
    }
}
