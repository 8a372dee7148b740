-- Fencing guard of Tenure for PostgreSQL. Once per database; running it again changes nothing.
-- Before the first read:         SELECT tenure_guard('billing/42', 17);
-- In each statement that writes: UPDATE invoice SET total = 995 FROM tenure_guard('billing/42', 17) WHERE id = 42;
-- A stale token raises an error of SQLSTATE TN412, and PostgreSQL lets the transaction do nothing more.

CREATE TABLE IF NOT EXISTS tenure_marks (
  name  text   PRIMARY KEY,
  token bigint NOT NULL  -- the highest that was accepted
);

CREATE OR REPLACE FUNCTION tenure_guard(lock_name text, lock_token bigint) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
  -- The holder's next write. The row is shared, so that its own transactions do not wait for each other.
  PERFORM FROM tenure_marks WHERE name = lock_name AND token = lock_token FOR SHARE;
  IF FOUND THEN
    RETURN;
  END IF;
  -- The row stays locked until the transaction ends: no other token gets in between here and the commit.
  INSERT INTO tenure_marks AS mark VALUES (lock_name, lock_token)
    ON CONFLICT (name) DO UPDATE SET token = excluded.token WHERE mark.token <= excluded.token;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'tenure_guard: stale token % of lock %: a higher one was accepted', lock_token, lock_name
      USING ERRCODE = 'TN412', HINT = 'The lock has another holder: stop.';
  END IF;
END $$;
