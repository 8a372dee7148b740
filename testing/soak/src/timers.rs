//! Shows that each long timer fires: creates something, sees it, and waits until it is gone.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;
use tokio::time::sleep;

use crate::Outcome;
use crate::client::{
    RETRY_DELAY, WAIT_MAX, eventually, lock_path, repeat, require, send, text, unique,
};
use crate::options::Setup;
use crate::run::{ORDERS, Run};
use crate::storage::Storage;

type Count = fn(&Storage, &str) -> Outcome<f64>;

/// Checks all timers but that of unused names. The first server must not restart meanwhile.
pub(crate) async fn check_all(run: &Run) {
    let check = |name: &str, outcome| run.check(&format!("timers: {name}"), outcome);
    let in_database = async {
        if run.setup != Setup::Cluster {
            let (session, row) = tokio::join!(end_session(run), delete_row(run));
            check("ended sessions are deleted", session);
            check("deleted rows leave no record", row);
        }
        if matches!(run.setup, Setup::Postgres | Setup::Mariadb) {
            check("the database drops old changes", trim_changes(run).await);
        }
    };
    tokio::join!(
        in_database,
        async { check("request IDs are forgotten", reuse_request_id(run).await) },
        async { check("the server drops old changes", drop_changes(run).await) },
        async { check("incidents are deleted", cause_incident(run).await) },
        async { check("the old secret of a key expires", rotate_key(run).await) },
        async { check("a job becomes overdue", miss_job(run).await) },
    );
}

/// The unused names that the storage still has: over a database only those of orders.
pub(crate) async fn count_unused_names(run: &Run) -> Outcome<f64> {
    if run.setup == Setup::Cluster {
        let stats = run.operator.at(0).get("/v1/stats").await.success()?;
        return Ok(stats["locks"]["idle"].as_f64().ok_or("no number of idle locks")?);
    }
    run.query(|storage| storage.count_records(&format!("locks/{ORDERS}"))).await
}

/// Waits until the names of all orders are deleted, for as long as their number falls.
pub(crate) async fn await_clean_up(run: &Run) -> Outcome {
    // The built-in storage deletes names in the order of their last use.
    let last = unique(ORDERS);
    eventually(async || run.shop.cycle(&last).await).await?;
    sleep(run.options.timer()).await;
    let (mut lowest, mut fell_at) = (f64::MAX, Instant::now());
    loop {
        let left = eventually(async || count_unused_names(run).await).await?;
        let lock = run.shop.get(&format!("/v1/locks/{last}")).await;
        if lock.body["history"] == json!([]) && (run.setup == Setup::Cluster || left == 0.0) {
            return Ok(());
        } else if left < lowest {
            (lowest, fell_at) = (left, Instant::now());
        }
        require(fell_at.elapsed() < WAIT_MAX, format!("{left} names stay"))?;
        sleep((run.options.timer() / 5).max(RETRY_DELAY)).await;
    }
}

async fn reuse_request_id(run: &Run) -> Outcome {
    let [acquire, release] = ["acquire", "release"].map(|verb| lock_path("shop/repeated", verb));
    let body = json!({"request_id": unique("request")});
    eventually(async || {
        let grant = run.shop.call(&acquire, body.clone()).await?;
        run.shop.call(&release, json!({"lease": grant["lease"]})).await?;
        let repeated = run.shop.post(&acquire, body.clone()).await;
        require(repeated.body["code"] == "request_finished", repeated)
    })
    .await?;
    after_timer(run, async || {
        // Over a database, each use of the name may restart its timer.
        sleep(run.options.timer()).await;
        run.shop.call(&acquire, body.clone()).await.map(drop)
    })
    .await
}

async fn drop_changes(run: &Run) -> Outcome {
    let client = run.shop.at(0);
    let oldest = async || Outcome::Ok(text(&client.get("/v1").await.success()?, "changes_since"));
    let before = eventually(&oldest).await?;
    after_timer(run, async || require(oldest().await? > before, "`changes_since` stays")).await
}

async fn cause_incident(run: &Run) -> Outcome {
    let is_listed = async || {
        let list = run.shop.get("/v1/incidents?prefix=shop/broken").await.success()?;
        Outcome::Ok(list["incidents"][0].is_object())
    };
    eventually(async || {
        let name = unique("shop/broken");
        run.shop.acquire(&name).await?;
        run.operator
            .call(&lock_path(&name, "break"), json!({"any": true, "reason": "soak test"}))
            .await?;
        sleep(run.options.timer() / 4).await;
        require(is_listed().await?, "no incident is stored")
    })
    .await?;
    after_timer(run, async || require(!is_listed().await?, "the incident stays")).await
}

async fn rotate_key(run: &Run) -> Outcome {
    let old = run.operator.create_key(json!({"name": "rotated", "roles": ["read"]})).await?;
    eventually(async || old.get("/v1").await.success()).await?;
    let overlap = json!({"overlap": run.options.timer_seconds});
    run.operator.call("/v1/keys/rotated/rotate", overlap).await?;
    after_timer(run, async || require(old.get("/v1").await.status == 401, "it stays valid")).await
}

async fn miss_job(run: &Run) -> Outcome {
    let (name, every) = ("shop/missed", run.options.timer());
    let session = run.shop.open_session(WAIT_MAX).await?;
    repeat(async || run.shop.run_job(&session, name, every).await).await.success()?;
    run.shop.end_session(&session).await;
    after_timer(run, async || {
        let job = run.shop.get(&format!("/v1/jobs/{name}")).await.success()?;
        require(job["state"] == "overdue", &job["state"])
    })
    .await
}

async fn end_session(run: &Run) -> Outcome {
    let create = async || {
        let session = run.shop.open_session(Duration::from_secs(2)).await?;
        Ok(format!("sessions/{}", session.id))
    };
    await_deletion(run, Storage::count_records, create).await
}

async fn delete_row(run: &Run) -> Outcome {
    await_deletion(run, Storage::count_records, async || write_and_delete_row(run).await).await
}

async fn trim_changes(run: &Run) -> Outcome {
    await_deletion(run, Storage::count_changes, async || write_and_delete_row(run).await).await
}

/// Returns the key of the row in the database.
async fn write_and_delete_row(run: &Run) -> Outcome<String> {
    let row = unique("deleted");
    let path = format!("/v1/tables/shop/rows/{row}");
    run.shop.create(&path, &json!(1)).await.success()?;
    send(run.shop.request(Method::DELETE, &path).header("If-Match", "*")).await.success()?;
    Ok(format!("rows/shop/{row}"))
}

/// `create` returns a key, which `count` must find at first, and not later.
async fn await_deletion(
    run: &Run,
    count: Count,
    create: impl AsyncFn() -> Outcome<String>,
) -> Outcome {
    let is_stored = async |key: String| run.query(move |it| Ok(count(it, &key)? > 0.0)).await;
    let key = eventually(async || {
        let key = create().await?;
        require(is_stored(key.clone()).await?, format!("{key} is not stored")).map(|()| key)
    })
    .await?;
    after_timer(run, async || {
        sleep(run.options.timer() / 2).await;
        require(!is_stored(key.clone()).await?, format!("{key} stays"))
    })
    .await
}

async fn after_timer(run: &Run, check: impl AsyncFnMut() -> Outcome) -> Outcome {
    sleep(run.options.timer()).await;
    eventually(check).await
}
