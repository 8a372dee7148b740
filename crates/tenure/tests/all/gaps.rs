//! Local copies of tables while connections are cut and servers lose their history.

use tenure::api::KeyRequest;
use tenure::{Op, Tenure};

use crate::behavior::changes::{Follower, write_much};
use crate::world::{Server, soon};

/// Number of disconnections and restarts.
const ROUNDS: u64 = 6;

/// Writes rows while clients are disconnected, by a cut of the network and by a restart in turn.
pub(crate) async fn a_copy_follows(mut server: Server) {
    let tenure = server.client().await;
    let mut follower = Follower::of(&tenure.table("t"));
    soon(follower.copy.complete()).await.unwrap();
    for round in 0..ROUNDS {
        let writers: Vec<_> = (0..2).map(|writer| spawn_writer(&tenure, writer + round)).collect();
        if round % 2 == 0 {
            server.cut();
        } else {
            server.stop();
            server.run();
        }
        for writer in writers {
            soon(writer).await.unwrap();
        }
    }
    follower.is_equal(&tenure.table("t")).await;

    // The copy receives nothing of this before the server is restarted.
    server.proxy.tcp.lead_to(None);
    let elsewhere = server.direct_client().await;
    assert!(!write_much(elsewhere.table("t"), 0, 15).await.is_empty());
    server.stop();
    server.run();
    follower.is_equal(&tenure.table("t")).await;
}

fn spawn_writer(tenure: &Tenure, writer: u64) -> tokio::task::JoinHandle<()> {
    let table = tenure.table("t");
    tokio::spawn(async move { drop(write_much(table, writer, 15).await) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_survives_disconnections_and_restarts() {
    a_copy_follows(Server::start("disk")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_correct_after_the_server_has_lost_its_history() {
    let mut server = Server::start("memory");
    let table = server.client().await.table::<u64>("t");
    for key in ["a", "b"] {
        table.create(key, &1).await.unwrap();
    }
    let (sender, mut updates) = tokio::sync::mpsc::unbounded_channel();
    let sync = table.sync().on_update(move |row, _| sender.send(row.value).unwrap());
    let copy = sync.copy();
    let _running = tokio::spawn(sync.run());
    soon(copy.complete()).await.unwrap();
    // Its data was in memory, and its revisions begin anew.
    server.stop();
    server.run();
    table.create("b", &7).await.unwrap();
    while soon(updates.recv()).await.unwrap() != 7 {}
    assert_eq!(copy.iter().map(|row| row.key.to_string()).collect::<Vec<_>>(), ["b"]);
}

/// A program with a limit of ten requests per second.
async fn limited(server: &Server) -> Tenure {
    let key = r#"{"name": "limited", "roles": ["write"], "requests_per_second": 10}"#;
    let key: KeyRequest = serde_json::from_str(key).unwrap();
    let secret = server.client().await.admin().add_key(key).await.unwrap().key;
    server.connect().api_key(secret).connect().await.unwrap()
}

/// Uses up the limit.
async fn use_up(limited: &Tenure) {
    let row = limited.table::<u64>("t");
    let reads = (0..30).map(|_| row.get("a"));
    // Most of them are refused.
    drop(soon(futures::future::join_all(reads)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_continue_after_an_exceeded_limit() {
    let server = Server::start("memory");
    let limited = limited(&server).await;
    let mut changes = limited.changes().table("t").stream().await.unwrap();
    let mut messages = limited.topics().subscribe(["t"]).await.unwrap();
    server.cut();
    for _ in 0..10 {
        use_up(&limited).await;
    }
    server.client().await.table("t").create("a", &1).await.unwrap();
    assert!(soon(changes.next()).await.is_some_and(|event| event.is_ok()));
    assert!(soon(messages.next()).await.is_some_and(|event| event.is_ok()), "the gap is reported");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_is_repeated_after_an_exceeded_limit() {
    let server = Server::start("memory");
    let limited = limited(&server).await;
    let work = limited.resources::<u64>("network").begin(Op::create("n1", 1)).await.unwrap();
    use_up(&limited).await;
    soon(work.commit()).await.unwrap();
}
