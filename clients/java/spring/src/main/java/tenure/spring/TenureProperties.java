package tenure.spring;

import java.nio.file.InvalidPathException;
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
    /** Omits the texts, because each can be or contain a secret. */
    @Override
    public String toString() {
        return "TenureProperties[sessionTtl=" + sessionTtl + ", grace=" + grace + ", closeTimeout=" + closeTimeout
                + "]";
    }

    Tenure.Builder toBuilder() {
        Tenure.Builder builder = Tenure.builder();
        text(url).ifPresent(builder::url);
        path(apiKeyFile, "tenure.api-key-file").ifPresent(builder::apiKeyFile);
        text(apiKey).ifPresent(builder::apiKey);
        path(ca, "tenure.ca").ifPresent(builder::ca);
        Optional.ofNullable(sessionTtl).ifPresent(builder::sessionTtl);
        Optional.ofNullable(grace).ifPresent(builder::grace);
        Optional.ofNullable(closeTimeout).ifPresent(builder::closeTimeout);
        return builder;
    }

    private static Optional<Path> path(String value, String property) {
        try {
            return text(value).map(Path::of);
        } catch (InvalidPathException e) {
            // The property takes the place of its value, which may be a secret.
            throw new InvalidPathException(property, e.getReason());
        }
    }

    private static Optional<String> text(String value) {
        return Optional.ofNullable(value).filter(text -> !text.isBlank());
    }
}
