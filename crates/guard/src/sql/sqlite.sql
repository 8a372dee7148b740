-- Fencing guard of Tenure for SQLite. Once per file; running it again changes nothing.
-- Before the first read:         INSERT INTO tenure_guard VALUES ('billing/42', 17);
-- In each statement that writes: WHERE id = 42 AND 17 = (SELECT token FROM tenure_marks WHERE name = 'billing/42')
-- A stale token is an error. It ends the statement only: the program must roll back.

-- On macOS, commits survive a power failure only with this. Each connection that writes must set it.
PRAGMA fullfsync = ON;

CREATE TABLE IF NOT EXISTS tenure_marks (
  name  TEXT    PRIMARY KEY NOT NULL,
  token INTEGER NOT NULL CHECK (typeof(token) = 'integer')  -- the highest that was accepted
);

-- SQLite has no functions of its own: what is inserted here goes to the trigger.
CREATE VIEW IF NOT EXISTS tenure_guard (name, token) AS SELECT name, token FROM tenure_marks;

CREATE TRIGGER IF NOT EXISTS tenure_guard_accepts INSTEAD OF INSERT ON tenure_guard
BEGIN
  SELECT RAISE(ABORT, 'tenure_guard: stale token: a higher one was accepted of this lock')
    FROM tenure_marks WHERE name = CAST(NEW.name AS TEXT) AND token > CAST(NEW.token AS INTEGER);
  INSERT INTO tenure_marks VALUES (CAST(NEW.name AS TEXT), CAST(NEW.token AS INTEGER))
    ON CONFLICT (name) DO UPDATE SET token = excluded.token;
END;
