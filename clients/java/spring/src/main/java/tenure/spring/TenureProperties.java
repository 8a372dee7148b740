package tenure.spring;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import org.springframework.boot.context.properties.ConfigurationProperties;
import tenure.Tenure;

/**
 * The properties {@code tenure.*}. Each is null if it is not set, and means what the method of {@link Tenure.Builder}
 * with its name does.
 */
@ConfigurationProperties("tenure")
public record TenureProperties(
        String url,
        String apiKey,
        String apiKeyFile,
        String ca,
        Duration sessionTtl,
        Duration grace,
        Duration closeTimeout) {
    /** Omits the key. */
    @Override
    public String toString() {
        return "TenureProperties[url=" + url + "]";
    }

    Tenure.Builder toBuilder() {
        Tenure.Builder builder = Tenure.builder();
        text(url).ifPresent(builder::url);
        text(apiKeyFile).map(Path::of).ifPresent(builder::apiKeyFile);
        text(apiKey).ifPresent(builder::apiKey);
        text(ca).map(Path::of).ifPresent(builder::ca);
        Optional.ofNullable(sessionTtl).ifPresent(builder::sessionTtl);
        Optional.ofNullable(grace).ifPresent(builder::grace);
        Optional.ofNullable(closeTimeout).ifPresent(builder::closeTimeout);
        return builder;
    }

    private static Optional<String> text(String value) {
        return Optional.ofNullable(value).filter(text -> !text.isBlank());
    }
}
