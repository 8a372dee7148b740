-- Fencing guard of Tenure for MariaDB and MySQL. Once per database; running it again replaces the procedure.
-- In the transaction that writes, before anything else:  CALL tenure_guard('billing/42', 17);
-- A stale token raises an error of SQLSTATE TN412. It ends the statement only: the program must roll back.
-- A call outside a transaction raises an error of SQLSTATE TN428.
DELIMITER //

CREATE TABLE IF NOT EXISTS tenure_marks (
  name  VARBINARY(2048) PRIMARY KEY,  -- bytes: no collation takes two names for one
  token BIGINT NOT NULL               -- the highest that was accepted
) ENGINE = InnoDB
//

DROP PROCEDURE IF EXISTS tenure_guard
//

-- Every read here locks. A plain one would fix what the transaction sees to a moment before it waited for the last
-- holder's, and what that one wrote would be overwritten unseen.
CREATE PROCEDURE tenure_guard(IN lock_name VARCHAR(512) CHARACTER SET utf8mb4, IN lock_token BIGINT)
MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE name_bytes VARBINARY(2048) DEFAULT lock_name;
  DECLARE is_accepted BOOLEAN DEFAULT FALSE;
  DECLARE explanation VARCHAR(128) DEFAULT
    CONCAT('tenure_guard: stale token ', lock_token, ': a higher one was accepted of this lock');
  -- In autocommit mode, and only there, a savepoint is forgotten at once. MySQL has no @@in_transaction.
  DECLARE EXIT HANDLER FOR 1305 SIGNAL SQLSTATE 'TN428' SET MESSAGE_TEXT =
    'tenure_guard: not in a transaction: put this call, your reads and your writes between BEGIN and COMMIT';
  SAVEPOINT tenure_guard;
  RELEASE SAVEPOINT tenure_guard;
  INSERT INTO tenure_marks (name, token) VALUES (name_bytes, lock_token)
    ON DUPLICATE KEY UPDATE token = GREATEST(token, lock_token);
  SELECT token <= lock_token INTO is_accepted FROM tenure_marks WHERE name = name_bytes FOR UPDATE;
  IF NOT is_accepted THEN
    SIGNAL SQLSTATE 'TN412' SET MESSAGE_TEXT = explanation;
  END IF;
END
//
DELIMITER ;
