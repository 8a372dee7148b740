package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Collections;
import java.util.List;
import java.util.NavigableMap;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

final class PageTest {
    private record Waiter(List<String> waits) implements OpenRequest {}

    private final NavigableMap<Long, OpenRequest> open = new TreeMap<>();

    @Test
    void pagesCoverAllRequestsAndListThoseThatHaveDiffered() {
        LongStream.rangeClosed(1, 512).forEach(number -> open.put(number, OpenRequest.UNSETTLED));
        Page first = Page.of(open, 513, List.of());
        assertEquals(257, first.from());
        assertEquals(open.tailMap(257L), first.requests());
        Page last = Page.of(open, first.from(), List.of(512L, 600L));
        assertEquals(0, last.from());
        assertEquals(257, last.below());
        open.subMap(257L, 512L).clear();
        assertEquals(open, last.requests());
    }

    @Test
    void pageEndsWithTheRequestThatFillsIt() {
        LongStream.rangeClosed(1, 4).forEach(number -> open.put(number, new Waiter(Collections.nCopies(100, "a"))));
        Page page = Page.of(open, 5, List.of());
        assertEquals(Set.of(2L, 3L, 4L), page.requests().keySet());
        assertEquals(2, page.from());
    }
}
