package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

final class LockRegistryTest extends Fixture {
    @Test
    void leaderInitiatorLeadsAgainAfterABreak() throws Exception {
        var events = new LinkedBlockingQueue<String>();
        var initiator = new LockRegistryLeaderInitiator(new TenureLockRegistry(locks), new DefaultCandidate("me", "a"));
        initiator.setApplicationEventPublisher(
                event -> events.add(event.getClass().getSimpleName()));
        initiator.start();
        assertEquals("OnGrantedEvent", events.take());
        server.breakLock("a");
        assertEquals(List.of("OnRevokedEvent", "OnGrantedEvent"), List.of(events.take(), events.take()));
        initiator.destroy();
        locks.acquire("a", LIMIT).close();
    }
}
