import java.time.Duration;
import java.util.List;
import java.util.UUID;
import org.springframework.data.redis.core.RedisOperations;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.SessionCallback;

/** A lock from Spring's default `RedisTemplate`, whose keys and values are binary. It compares with `WATCH`. */
final class TemplateDriver extends Driver {
    private final RedisTemplate<Object, Object> template = new RedisTemplate<>();
    private String heldName;
    private UUID heldValue;

    public static void main(String[] arguments) {
        var driver = new TemplateDriver();
        driver.template.setConnectionFactory(SpringConnections.start());
        driver.template.afterPropertiesSet();
        driver.serve();
    }

    @Override
    boolean acquire(Duration ttl, String name) {
        UUID value = UUID.randomUUID();
        if (!template.opsForValue().setIfAbsent(name, value, ttl)) {
            return false;
        }
        heldName = name;
        heldValue = value;
        return true;
    }

    @Override
    boolean extend(Duration ttl) {
        return writeIfHeld(() -> template.expire(heldName, ttl));
    }

    @Override
    boolean release() {
        return writeIfHeld(() -> template.delete(heldName));
    }

    private boolean writeIfHeld(Runnable write) {
        return template.execute(new SessionCallback<Boolean>() {
            @Override
            public <K, V> Boolean execute(RedisOperations<K, V> session) {
                template.watch(heldName);
                if (!heldValue.equals(template.opsForValue().get(heldName))) {
                    session.unwatch();
                    return false;
                }
                session.multi();
                write.run();
                List<Object> replies = session.exec();
                return replies.equals(List.of(true)) || replies.equals(List.of(1L));
            }
        });
    }
}
