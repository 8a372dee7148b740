//! Every limit of the rules, by name. A request that exceeds a limit is refused, and the refusal names the
//! limit.

use std::time::Duration;

/// Longest lock name in bytes.
pub const NAME_BYTES_MAX: usize = 512;
/// Longest note in bytes.
pub const NOTE_BYTES_MAX: usize = 1024;
/// Longest [details](crate::Attributes::redis_details) of a Redis key in bytes.
pub const REDIS_DETAILS_BYTES_MAX: usize = 4096;
/// Longest owner in bytes.
pub const OWNER_BYTES_MAX: usize = 128;
/// Longest name of an API key in bytes.
pub const KEY_NAME_BYTES_MAX: usize = 128;
/// Shortest request id in bytes. Shorter ids are easy to guess, or repeat by accident.
pub const REQUEST_ID_BYTES_MIN: usize = 8;
/// Longest request id in bytes.
pub const REQUEST_ID_BYTES_MAX: usize = 128;
/// Shortest time to live of a grant or session.
pub const TTL_MIN: Duration = Duration::from_millis(100);
/// Longest time to live of a grant or session.
pub const TTL_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// Longest wait of one request.
pub const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Longest `lock_delay`.
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);
/// Longest `at_least`.
pub const AT_LEAST_MAX: Duration = TTL_MAX;
/// Most permits of a semaphore.
pub const PERMITS_MAX: u32 = 1 << 31;
/// Most [bytes](crate::Step::bytes) of the steps of a transaction. It must fit into one entry of the log.
pub const TRANSACTION_BYTES_MAX: usize = 2_000_000;
/// Most locks in one request.
pub const LOCKS_IN_REQUEST_MAX: usize = 256;
/// Most acquires of a session in one request.
pub const ACQUIRES_IN_REQUEST_MAX: usize = 256;
/// Most waiters of one lock.
pub const QUEUE_MAX: usize = 100_000;
/// Most waiters of one lock that is stored in a database.
pub const RECORD_QUEUE_MAX: usize = 1_000;
/// Most re-entrant acquires of one grant.
pub const DEPTH_MAX: u32 = 1_000_000;
/// Past grants kept for each lock.
pub const HISTORY_MAX: usize = 32;
/// Past grants kept for each lock that is stored in a database. Each change of the lock writes all of them,
/// and PostgreSQL moves rows of more than 2,000 bytes to a second table.
pub const RECORD_HISTORY_MAX: usize = 8;
/// Idle locks whose history and latest token are kept.
pub const IDLE_LOCKS_MAX: usize = 100_000;
/// How long the history and latest token of an idle lock are kept.
pub const IDLE_LOCK_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// How long a request id is remembered after its grant or wait has ended.
pub const REQUEST_ID_RETENTION: Duration = Duration::from_secs(3600);
/// Most ended request ids remembered at once. A new id beyond this limit is refused; the alternative, to
/// forget an old id early, could execute a retry twice.
pub const REQUEST_IDS_MAX: usize = 1_000_000;
/// Most ended request ids of one API key remembered at once, so that one key cannot use up the limit of all
/// keys.
pub const REQUEST_IDS_PER_KEY_MAX: usize = REQUEST_IDS_MAX / 2;
/// Most gaps in the sequence of request numbers that a session has used. Beyond this limit the numbers in the
/// lowest gap count as used.
pub const SEQUENCE_GAPS_MAX: usize = 1_024;
/// Grace period for a waiter without a session whose client is disconnected. After it, the waiter leaves the
/// queue.
pub const WAITER_GRACE: Duration = Duration::from_secs(10);
/// Grace period for a waiter in a session whose connection broke. After it, the lock can go to waiters behind
/// it.
pub const RETURN_GRACE: Duration = Duration::from_secs(2);
/// Ended leases remembered over all locks, so that a repeated release returns the same result.
pub const ENDED_LEASES_MAX: usize = 100_000;
/// How long the [receipt](crate::Receipt) of a release is kept, unless there are too many.
pub const RECEIPT_RETENTION: Duration = Duration::from_secs(30);
/// Receipts kept over all locks. Each takes 12 bytes.
pub const RECEIPTS_MAX: usize = 500_000;
/// Receipts kept for each lock that is stored in a database.
pub const RECORD_RECEIPTS_MAX: usize = 64;
/// Most lost grants that are reported in the keep-alives of one session.
pub const LOST_GRANTS_MAX: usize = 256;
/// Releases that a server remembers for the comparisons of one session.
pub const SESSION_RELEASES_MAX: usize = 32;
/// Most ended sessions whose reason is remembered.
pub const ENDED_SESSIONS_MAX: usize = 10_000;
/// Most jobs. Acquires with `at_least` create jobs up to half of it, and are plain requests beyond that.
pub const JOBS_MAX: usize = 200_000;
/// Runs kept for each job.
pub const JOB_RUNS_MAX: usize = 16;
/// Most retries of a job in one period.
pub const JOB_RETRIES_MAX: u32 = 10;
/// Bytes that are stored of the host of a run.
pub const JOB_HOST_BYTES_MAX: usize = 64;
/// Bytes that are stored of the error of a run.
pub const JOB_DETAIL_BYTES_MAX: usize = 120;
/// Most open sessions.
pub const SESSIONS_MAX: usize = 1_000_000;
/// Most API keys created at run time.
pub const KEYS_MAX: usize = 10_000;
/// Most prefixes of a new API key. Stored and configured keys can have more.
pub const KEY_PREFIXES_MAX: usize = 1_000;
/// Most prefixes that new API keys can bring all keys created at run time to. Each server reads them every second.
pub const PREFIXES_MAX: usize = 100_000;
/// Largest previous value in bytes that the change of a row includes. With a database, it is written together
/// with the new value.
pub const PREVIOUS_BYTES_MAX: usize = 8 * 1024;
/// Most consumers whose cursor is stored.
pub const CONSUMERS_MAX: usize = 1_000;
/// Most entries in one page of a list.
pub const PAGE_MAX: usize = 1_000;
/// Shorter waits are part of normal work.
pub const LONG_WAIT_MIN: Duration = Duration::from_secs(1);
/// Locks that a search looks at while writes wait.
pub const SCANNED_LOCKS_MAX: usize = 500;
/// Ids that a table leaves out after a failover or restore, because lost writes may have issued them. Ids do not follow the date as
/// tokens do: users store them in 32 bits.
pub const IDS_SKIPPED_AFTER_LOSS: u64 = 2_000_000;
/// An epoch has 2 to the power of this many tokens.
pub const TOKEN_BITS: u32 = 46;
/// Upper bound of tokens: JSON readers keep integers below 2⁵³ exact.
pub const TOKEN_END: u64 = 1 << 53;
/// Highest epoch, so that tokens stay below 2⁵³.
pub const EPOCH_MAX: u64 = 127;
/// Longest name of a table in bytes.
pub const TABLE_BYTES_MAX: usize = 128;
/// Longest name of a table and row key together, in bytes. A database key must hold both and a prefix.
pub const ROW_NAME_BYTES_MAX: usize = 634;
/// Largest value of a row in bytes: the row with all its fields must fit into a record of 1 MiB.
pub const VALUE_BYTES_MAX: usize = (1 << 20) - 4096 - PREVIOUS_BYTES_MAX;
/// Deepest nesting of lists and objects in the value of a row. Many JSON readers stop at 128 levels, and
/// responses wrap the value in a few more.
pub const VALUE_LEVELS_MAX: usize = 100;
/// Most rows in all tables.
pub const ROWS_MAX: usize = 1_000_000;
/// Most bytes of values in all tables: they are kept in memory and written with each snapshot.
pub const ROWS_BYTES_MAX: usize = 256 << 20;
/// Most tables.
pub const TABLES_MAX: usize = 10_000;
/// Bytes of values after which a page of rows ends.
pub const PAGE_BYTES_MAX: usize = 4 << 20;
/// Most ids of a table that one request can take.
pub const IDS_MAX: u64 = 1_000_000;
/// Largest message in bytes: with its topic it fits into 64 KiB, which every database delivers.
pub const MESSAGE_BYTES_MAX: usize = 64_000;
/// Most undelivered messages of one listener.
pub const MESSAGES_BEHIND_MAX: usize = 1_024;
/// Most bytes of undelivered messages of one listener.
pub const MESSAGE_BYTES_BEHIND_MAX: usize = 4 << 20;
