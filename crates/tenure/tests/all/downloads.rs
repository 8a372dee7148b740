//! Large responses on a slow network.

use std::time::Duration;

use tenure::{Event, Op, Tenure};
use tenure_test_databases::proxy::Direction;

use crate::world::{KEY, Server, soon};

/// The delay of each 16 KiB. A large row then takes 7 s, longer than the time limit of a small response.
const PART_DELAY: Duration = Duration::from_millis(125);
const ROW_BYTES: usize = 900_000;

/// A server with a large row, and a client whose WebSocket is open.
async fn start() -> (Server, Tenure) {
    let server = Server::start("memory");
    let tenure = server.client().await;
    write_row(&server, "a").await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    server.proxy.slow_answers(PART_DELAY);
    (server, tenure)
}

async fn write_row(server: &Server, key: &str) {
    server.direct_client().await.table("t").create(key, &"x".repeat(ROW_BYTES)).await.unwrap();
}

#[tokio::test]
async fn a_slow_read_is_not_sent_to_further_servers_once_it_has_begun() {
    let (server, _) = start().await;
    let urls = vec![server.url(); 9].join(",");
    let tenure = Tenure::at(&urls).api_key(KEY).connect().await.unwrap();
    let (table, before) = (tenure.table::<String>("t"), server.proxy.connections());
    assert_eq!(soon(table.rows().all()).await.unwrap()[0].value.len(), ROW_BYTES);
    let connections = server.proxy.connections() - before;
    assert!(connections <= 4, "{connections}");
}

#[tokio::test]
async fn locks_work_during_a_slow_read() {
    let (_server, tenure) = start().await;
    let table = tenure.table::<String>("t");
    let mut read = std::pin::pin!(table.get("a"));
    tokio::select! {
        biased;
        _ = &mut read => panic!("the lock has waited for the row"),
        done = tenure.lock("a").run(async |_| ()) => done.unwrap(),
    }
    assert_eq!(soon(read).await.unwrap().unwrap().value.len(), ROW_BYTES);
}

#[tokio::test]
async fn an_operation_gets_its_values_although_they_delay_probes() {
    let (server, tenure) = start().await;
    let (direct, value) = (server.direct_client().await, "x".repeat(240_000));
    let created = direct.resources("net").begin(Op::create("a", value.clone())).await.unwrap();
    created.commit().await.unwrap();
    server.proxy.slow_answers(PART_DELAY * 2);
    let work = soon(tenure.resources::<String>("net").begin(Op::delete("a"))).await.unwrap();
    assert_eq!(work.value(), &value);
}

#[tokio::test]
async fn a_change_arrives_although_it_delays_keep_alives() {
    let (server, tenure) = start().await;
    let _session = tenure.session(Duration::from_secs(6)).await.unwrap();
    let mut changes = tenure.changes().rows().stream().await.unwrap();
    write_row(&server, "b").await;
    let event = soon(changes.next()).await.unwrap().unwrap();
    assert!(matches!(event, Event::Change { .. }));
}

#[tokio::test]
async fn a_response_that_breaks_after_its_beginning_is_requested_again() {
    let server = Server::start("memory");
    server.proxy.refuse_websockets();
    write_row(&server, "a").await;
    let table = server.client().await.table::<String>("t");
    server.proxy.cut_after(Direction::Responses, ROW_BYTES / 2);
    assert_eq!(soon(table.get("a")).await.unwrap().unwrap().value.len(), ROW_BYTES);
    assert!(server.proxy.has_cut());
}
