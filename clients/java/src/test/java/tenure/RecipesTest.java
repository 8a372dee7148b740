package tenure;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The examples of the manual that need other libraries. */
final class RecipesTest {
    static boolean save(Connection db, Grant grant, int total) throws SQLException {
        try (var update = db.prepareStatement("UPDATE invoice SET total = ?, token = ? WHERE id = 42 AND token <= ?")) {
            update.setInt(1, total);
            update.setLong(2, grant.token());
            update.setLong(3, grant.token());
            return update.executeUpdate() == 1;
        }
    }

    @Test
    void lateWriteIsRejected() throws Exception {
        FakeServer server = new FakeServer();
        try (Tenure locks = server.client().build();
                Connection db = DriverManager.getConnection("jdbc:h2:mem:")) {
            db.createStatement().execute("CREATE TABLE invoice (id INT, total INT, token BIGINT NOT NULL DEFAULT 0)");
            db.createStatement().execute("INSERT INTO invoice (id) VALUES (42)");

            Grant paused = locks.acquire("invoice/42");
            server.breakLock("invoice/42");
            locks.withLock("invoice/42", Tenure.FOREVER, next -> assertTrue(save(db, next, 995)));
            assertFalse(save(db, paused, 990));
            assertThrows(LockLostException.class, paused::close);
        }
    }

    @Test
    void pageShowsThisCode() throws Exception {
        String page = Files.readString(Path.of("../../docs/program/java.md"));
        String source = Files.readString(Path.of("src/test/java/tenure/RecipesTest.java"));
        for (String heading : List.of("## Reject a late write")) {
            String example = page.substring(page.indexOf(heading)).split("```(java)?\n")[1];
            assertTrue(source.replace("\n    ", "\n").contains(example), heading);
        }
    }
}
