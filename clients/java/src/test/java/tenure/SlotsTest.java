package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import org.junit.jupiter.api.Test;

final class SlotsTest {
    @Test
    void freedSlotGoesToTheOldestWaiter() throws Exception {
        var slots = new Slots(1);
        var tickets = List.of(new Slots.Ticket(), new Slots.Ticket(), new Slots.Ticket(), new Slots.Ticket());
        tickets.forEach(slots::enter);
        assertFalse(slots.leave(tickets.get(1)));
        assertFalse(slots.leave(tickets.get(0)));
        assertEquals(
                List.of(true, false, true, false),
                tickets.stream().map(ticket -> ticket.isServed).toList());
        assertFalse(slots.leave(tickets.get(2)));
        assertTrue(slots.leave(tickets.get(3)));
    }
}
