//! The guard for SQL databases. Each test runs on all of them.

use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use sqlx::pool::PoolOptions;
use sqlx::{AssertSqlSafe, MySql, Pool, Postgres, Sqlite, Transaction, raw_sql};
use tenure::Grant;
use tenure_guard::sql::{self, Dialect};
use tenure_guard::{Fenced, LockName, NotAccepted, Token};
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres as PostgresServer;
use tokio::time::timeout;

use crate::paused::{Takeover, is_stale, lock, shuffled, takeover};

/// How long a transaction is watched that must stay blocked.
const SHORT_WAIT: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(30);

static POSTGRES: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]).unwrap());
static MARIADB: LazyLock<MariaDb> = LazyLock::new(|| MariaDb::start(&[]).unwrap());

fn postgres() -> String {
    let (login, database) = (POSTGRES.login(), POSTGRES.fresh_database().unwrap());
    format!("postgres://{login}@127.0.0.1:{}/{database}", POSTGRES.port)
}

fn mariadb() -> String {
    let (login, database) = (MARIADB.login(), MARIADB.fresh_database().unwrap());
    format!("mysql://{login}@127.0.0.1:{}/{database}", MARIADB.port)
}

fn sqlite() -> String {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path().keep().unwrap();
    format!("sqlite:{}", file.display())
}

/// What a program does in a transaction.
#[async_trait]
trait Client: Dialect {
    async fn accept(
        transaction: &mut Transaction<'static, Self>,
        lock: &LockName,
        token: Token,
    ) -> Result<(), NotAccepted>;

    /// Whether the statement returns a row.
    async fn run(transaction: &mut Transaction<'static, Self>, statement: String) -> bool;

    /// Whether the statement succeeds in autocommit mode.
    async fn run_alone(pool: &Pool<Self>, statement: &'static str) -> bool;
}

macro_rules! tested {
    ($($name:ident: $database:ty, $url:expr;)*) => {$(
        #[async_trait]
        impl Client for $database {
            async fn accept(
                transaction: &mut Transaction<'static, Self>,
                lock: &LockName,
                token: Token,
            ) -> Result<(), NotAccepted> {
                sql::accept(&mut **transaction, lock, token).await
            }

            async fn run(transaction: &mut Transaction<'static, Self>, statement: String) -> bool {
                let run = raw_sql(AssertSqlSafe(statement)).fetch_all(&mut **transaction);
                !run.await.unwrap().is_empty()
            }

            async fn run_alone(pool: &Pool<Self>, statement: &'static str) -> bool {
                raw_sql(statement).execute(pool).await.is_ok()
            }
        }

        mod $name {
            use super::*;

            #[tokio::test]
            async fn a_paused_holders_late_write_is_refused() {
                super::a_paused_holders_late_write_is_refused::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn next_holder_waits_for_the_earlier_transaction_and_sees_its_writes() {
                super::next_holder_waits_for_the_earlier_transaction_and_sees_its_writes::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn a_mark_is_rolled_back_with_its_transaction() {
                super::a_mark_is_rolled_back_with_its_transaction::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn token_without_a_write_is_stored() {
                super::token_without_a_write_is_stored::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn connection_without_a_transaction_is_refused() {
                super::connection_without_a_transaction_is_refused::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn recipe_passes_no_late_write_in_autocommit_mode() {
                super::recipe_passes_no_late_write_in_autocommit_mode::<$database>(&$url).await;
            }

            #[tokio::test]
            async fn no_write_follows_one_with_a_higher_token() {
                super::no_write_follows_one_with_a_higher_token::<$database>(&$url).await;
            }
        }
    )*};
}

tested! {
    on_postgres: Postgres, postgres();
    on_mariadb: MySql, mariadb();
    on_sqlite: Sqlite, sqlite();
}

#[tokio::test]
async fn sqlite_converts_names_and_tokens_of_other_types() {
    let pool = prepared::<Sqlite>(&sqlite()).await;
    let accept = async |values: &str| {
        let call = format!("INSERT INTO tenure_guard VALUES ({values})");
        raw_sql(AssertSqlSafe(call)).execute(&pool).await
    };
    accept("'a', '18'").await.unwrap();
    for late in ["'a', 17", "'a', '17'", "x'61', 17"] {
        assert!(accept(late).await.is_err(), "{late}");
    }
}

/// A database with the guard and an invoice.
async fn prepared<D: Client>(url: &str) -> Pool<D> {
    sql::install(url).await.unwrap();
    // Installing it twice must work, because deployments do.
    sql::install(url).await.unwrap();
    let pool = PoolOptions::<D>::new().max_connections(8).connect(url).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    for statement in [
        "CREATE TABLE invoice (id BIGINT, total BIGINT, token BIGINT, overtaken BIGINT)",
        "INSERT INTO invoice VALUES (42, 0, 0, 0)",
    ] {
        D::run(&mut transaction, statement.into()).await;
    }
    transaction.commit().await.unwrap();
    pool
}

async fn sees<D: Client>(transaction: &mut Transaction<'static, D>, condition: &str) -> bool {
    D::run(transaction, format!("SELECT 1 FROM invoice WHERE {condition}")).await
}

async fn a_paused_holders_late_write_is_refused<D: Client>(url: &str) {
    let pool = prepared::<D>(url).await;
    let Takeover { late, next } = takeover("billing/42").await;
    let write = async |grant: &Grant, total: u64| {
        let mut transaction = pool.begin().await.unwrap();
        D::accept(&mut transaction, grant.name(), grant.token()).await?;
        D::run(&mut transaction, format!("UPDATE invoice SET total = {total}")).await;
        transaction.commit().await.unwrap();
        Ok(())
    };
    write(&next, 995).await.unwrap();
    let written = write(&late, 17).await;
    assert!(is_stale(&written), "{written:?}");
    write(&next, 996).await.unwrap();
    assert!(sees(&mut pool.begin().await.unwrap(), "total = 996").await);
}

async fn next_holder_waits_for_the_earlier_transaction_and_sees_its_writes<D: Client>(url: &str) {
    let (pool, lock) = (prepared::<D>(url).await, lock("a"));
    let add = "UPDATE invoice SET total = total + 1";
    // The first holder's token is new in the first round, and known in the second.
    for (token, total) in [(1, 1), (2, 3)] {
        let mut first = pool.begin().await.unwrap();
        D::accept(&mut first, &lock, Token::new(token)).await.unwrap();
        D::run(&mut first, add.into()).await;
        let mut second = pool.begin().await.unwrap();
        let mut waiting = D::accept(&mut second, &lock, Token::new(token + 1));
        timeout(SHORT_WAIT, &mut waiting).await.expect_err("the first has not committed");
        first.commit().await.unwrap();
        timeout(TIMEOUT, waiting).await.unwrap().unwrap();
        assert!(sees(&mut second, &format!("total = {total}")).await);
        D::run(&mut second, add.into()).await;
        second.commit().await.unwrap();
    }
    assert!(sees(&mut pool.begin().await.unwrap(), "total = 4").await);
}

async fn a_mark_is_rolled_back_with_its_transaction<D: Client>(url: &str) {
    let pool = prepared::<D>(url).await;
    let mut transaction = pool.begin().await.unwrap();
    D::accept(&mut transaction, &lock("a"), Token::new(2)).await.unwrap();
    transaction.rollback().await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    D::accept(&mut transaction, &lock("a"), Token::new(1)).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn token_without_a_write_is_stored<D: Client>(url: &str) {
    let pool = prepared::<D>(url).await;
    pool.accept(&lock("a"), Token::new(18)).await.unwrap();
    let late = pool.accept(&lock("a"), Token::new(17)).await;
    assert!(is_stale(&late), "{late:?}");
    pool.accept(&lock("a"), Token::new(19)).await.unwrap();
}

async fn connection_without_a_transaction_is_refused<D: Client>(url: &str) {
    let mut connection = prepared::<D>(url).await.acquire().await.unwrap();
    let refused = sql::accept(&mut *connection, &lock("a"), Token::new(17)).await.unwrap_err();
    assert!(refused.to_string().contains("call `begin` first"), "{refused}");
}

/// The holder is paused before the recipe's last statement, which writes.
async fn recipe_passes_no_late_write_in_autocommit_mode<D: Client>(url: &str) {
    let blocks = include_str!("../../../../docs/learn/fencing.md").split("```sql\n-- ");
    let mut recipes = blocks.filter_map(|block| block.split_once('\n'));
    let (_, recipe) = recipes.find(|(databases, _)| databases.contains(D::NAME)).unwrap();
    let (_, recipe) = recipe.split_once("BEGIN;").unwrap();
    let (recipe, _) = recipe.split_once(";\nCOMMIT;").unwrap();
    let (before_pause, write) = recipe.rsplit_once(';').unwrap();

    let pool = prepared::<D>(url).await;
    let continues = D::run_alone(&pool, before_pause).await;
    assert_eq!(continues, D::NAME != "MySQL", "only that database can tell the mode");
    pool.accept(&lock("billing/42"), Token::new(18)).await.unwrap();
    if continues {
        D::run_alone(&pool, write).await;
    }
    assert!(sees(&mut pool.begin().await.unwrap(), "total = 0").await);
}

async fn no_write_follows_one_with_a_higher_token<D: Client>(url: &str) {
    const WRITERS: u64 = 20;
    let pool = prepared::<D>(url).await;
    let writers: Vec<_> =
        shuffled(WRITERS).map(|token| tokio::spawn(write_token(pool.clone(), token))).collect();
    for writer in writers {
        writer.await.unwrap();
    }
    let mut transaction = pool.begin().await.unwrap();
    assert!(sees(&mut transaction, &format!("token = {WRITERS} AND overtaken = 0")).await);
}

/// Writes the token, and counts an overtaken write if a higher one was there.
async fn write_token<D: Client>(pool: Pool<D>, token: Token) {
    loop {
        let mut transaction = pool.begin().await.unwrap();
        match D::accept(&mut transaction, &lock("many"), token).await {
            Ok(()) => {}
            Err(NotAccepted::Stale { .. }) => return,
            // Rolled back because of a conflict with another transaction.
            Err(NotAccepted::Unavailable(_)) => continue,
            Err(unknown) => panic!("{unknown}"),
        }
        let write = format!(
            "UPDATE invoice SET overtaken = overtaken + CASE WHEN token > {token} THEN 1 ELSE 0 END, \
             token = {token}"
        );
        D::run(&mut transaction, write).await;
        transaction.commit().await.unwrap();
        return;
    }
}

#[tokio::test]
async fn transactions_of_one_holder_do_not_wait_for_each_other() {
    let (pool, lock) = (prepared::<Postgres>(&postgres()).await, lock("a"));
    Fenced::accept(&pool, &lock, Token::new(1)).await.unwrap();
    let (mut one, mut other) = (pool.begin().await.unwrap(), pool.begin().await.unwrap());
    for transaction in [&mut one, &mut other] {
        let accepting = Postgres::accept(transaction, &lock, Token::new(1));
        timeout(TIMEOUT, accepting).await.unwrap().unwrap();
    }
}

#[test]
fn printed_script_runs_in_the_database_clients() {
    let database = POSTGRES.fresh_database().unwrap();
    POSTGRES.sql(&database, sql::script("postgres:").unwrap()).unwrap();
    POSTGRES.sql(&database, "SELECT tenure_guard('a', 2)").unwrap();
    let refused = POSTGRES.sql(&database, "SELECT tenure_guard('a', 1)").unwrap_err().to_string();
    assert!(refused.contains("stale token 1 of lock a"), "{refused}");

    let database = MARIADB.fresh_database().unwrap();
    MARIADB.sql(&database, sql::script("mysql:").unwrap()).unwrap();
    MARIADB.sql(&database, "BEGIN; CALL tenure_guard('a', 2); COMMIT").unwrap();
    let refused = MARIADB.sql(&database, "BEGIN; CALL tenure_guard('a', 1)").unwrap_err();
    assert!(refused.to_string().contains("(TN412)"), "{refused}");
}

#[tokio::test]
async fn mariadb_refuses_a_call_only_in_autocommit_mode() {
    let url = mariadb();
    sql::install(&url).await.unwrap();
    let (_, database) = url.rsplit_once('/').unwrap();
    let call = |before, token| {
        MARIADB.sql(database, &format!("{before} CALL tenure_guard('a', {token}); COMMIT"))
    };
    for before in ["", "BEGIN; COMMIT;"] {
        let refused = call(before, 18).unwrap_err();
        assert!(refused.to_string().contains("(TN428)"), "{refused}");
    }
    // The refused token has left no mark.
    for before in ["BEGIN;", "SET autocommit = 0;"] {
        call(before, 17).unwrap();
    }
}

#[tokio::test]
async fn urls_mean_what_they_mean_for_a_store() {
    for url in [postgres(), mariadb()] {
        let url = url.replace("://", "+library://");
        sql::install(&format!("{url}?tls=on")).await.unwrap_err();
        sql::install(&format!("{url}?unknown=1")).await.unwrap();
    }
}
