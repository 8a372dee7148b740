//! The guard for Redis, on one server and in a Cluster.

use std::sync::LazyLock;

use redis::aio::MultiplexedConnection;
use tenure_guard::redis::Guard;
use tenure_guard::{Fenced, NotAccepted, Token};
use tenure_test_databases::redis::{Cluster, Redis};

use crate::paused::{Takeover, is_stale, lock, shuffled, takeover};

static SERVER: LazyLock<Redis> = LazyLock::new(|| Redis::start(&[]).unwrap());

async fn connection(port: u16) -> MultiplexedConnection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
    client.get_multiplexed_async_connection().await.unwrap()
}

#[tokio::test]
async fn a_paused_holders_late_write_is_refused() {
    let Takeover { late, next } = takeover("billing/42").await;
    let guard = Guard::new(connection(SERVER.port).await);
    let set = async |grant: &tenure::Grant, total: u32| {
        let (lock, token) = (grant.name(), grant.token());
        guard.write::<()>(lock, token, "SET", "{billing/42}:total", total).await
    };
    set(&next, 995).await.unwrap();
    let written = set(&late, 17).await;
    assert!(is_stale(&written), "{written:?}");
    set(&next, 996).await.unwrap();
    assert_eq!(SERVER.ask(&["GET", "{billing/42}:total"]).unwrap(), "$3\r\n996\r\n");
}

#[tokio::test]
async fn highest_token_wins_among_concurrent_writers() {
    const WRITERS: u64 = 50;
    let guard = Guard::new(connection(SERVER.port).await);
    let writers: Vec<_> = shuffled(WRITERS)
        .map(|token| {
            let guard = guard.clone();
            tokio::spawn(async move {
                guard.write::<()>(&lock("many"), token, "SET", "many", token.get()).await
            })
        })
        .collect();
    for writer in writers {
        let written = writer.await.unwrap();
        assert!(written.is_ok() || is_stale(&written), "{written:?}");
    }
    assert_eq!(SERVER.ask(&["GET", "many"]).unwrap(), "$2\r\n50\r\n");
}

#[tokio::test]
async fn failed_command_writes_nothing() {
    let guard = Guard::new(connection(SERVER.port).await);
    let write = async |command, argument| {
        guard.write::<()>(&lock("typed"), Token::new(1), command, "typed", argument).await
    };
    write("SET", "text").await.unwrap();
    let written = write("LPUSH", "item").await;
    assert!(matches!(written, Err(NotAccepted::Unavailable(_))), "{written:?}");
    guard.accept(&lock("typed"), Token::new(2)).await.unwrap();
    assert!(is_stale(&write("SET", "late").await));
}

/// Lua, in which the server runs the script, takes about 8,000 arguments.
#[tokio::test]
async fn a_command_with_too_many_arguments_is_refused_and_leaves_no_mark() {
    let guard = Guard::new(connection(SERVER.port).await);
    let push = async |token, items: usize| {
        let items: Vec<usize> = (0..items).collect();
        guard.write::<usize>(&lock("long"), Token::new(token), "RPUSH", "long", items).await
    };
    assert_eq!(push(1, 7_900).await.unwrap(), 7_900);
    let refused = push(2, 8_100).await.unwrap_err();
    assert!(matches!(refused, NotAccepted::Unavailable(_)), "{refused:?}");
    assert!(refused.to_string().contains("send it in parts"), "{refused}");
    assert_eq!(push(1, 1).await.unwrap(), 7_901);
}

/// Programs contain the hash, so it must not change.
#[tokio::test]
async fn loaded_script_is_called_by_its_hash() {
    let server = Redis::start(&[]).unwrap();
    let url = format!("redis://127.0.0.1:{}", server.port);
    let hash = tenure_guard::redis::load(&url).await.unwrap();
    assert_eq!(hash, "5a94ff7afc0cdbfce42f99912aca7ab3c8960cef");
    let accept = |token| server.ask(&["EVALSHA", &hash, "1", "tenure:mark:{a}", token]).unwrap();
    assert_eq!(accept("2"), "+OK\r\n");
    assert!(accept("1").starts_with("-STALE"));
}

#[tokio::test]
async fn script_is_reloaded_after_a_flush() {
    let server = Redis::start(&[]).unwrap();
    let guard = Guard::new(connection(server.port).await);
    guard.accept(&lock("a"), Token::new(2)).await.unwrap();
    server.ask(&["SCRIPT", "FLUSH"]).unwrap();
    assert!(is_stale(&guard.accept(&lock("a"), Token::new(1)).await));
}

/// A master rejects keys in the slots of another, so the master that accepts a call has both the mark and the
/// key.
#[tokio::test]
async fn mark_and_key_share_a_cluster_slot() {
    let cluster = Cluster::start().unwrap();
    let mut written = 0;
    for master in cluster.masters() {
        let guard = Guard::new(connection(master.port).await);
        for number in 0..8 {
            let (lock, key) = (lock(&format!("b/{number}")), format!("{{b/{number}}}:total"));
            match guard.write::<()>(&lock, Token::new(2), "SET", &key, 1).await {
                Ok(()) => {
                    written += 1;
                    assert!(is_stale(&guard.accept(&lock, Token::new(1)).await));
                }
                Err(NotAccepted::Unavailable(why)) => {
                    assert!(why.to_string().contains("Moved"), "{why}");
                }
                Err(other) => panic!("{other}"),
            }
        }
    }
    assert_eq!(written, 8);
}
