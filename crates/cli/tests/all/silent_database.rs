//! A server's connections to a real database fall silent at the worst moment, and everything has its default settings.

use tenure_core::budget::SESSION_TTL_DEFAULT;
use tenure_store::StoreUrl;
use tenure_test_databases::relay::{Relay, Silenced};
use tenure_test_databases::{Database, loopback};

use crate::server::{Process, Server, eventually};

fn check(database: &str, which: Silenced) {
    let database = Database::named(database).unwrap().start().unwrap();
    let port = database.url.parse::<StoreUrl>().unwrap().hosts[0].1.unwrap();
    let relay = Relay::start(loopback(port));
    let address = loopback(port).to_string();
    let server = Server::start_over(&database.url.replace(&address, &relay.address.to_string()));
    let lock =
        || Process::start(&mut server.tenure(["lock", "job", "--", "sh", "-c", "echo works; cat"]));
    let mut holder = lock();
    assert_eq!(holder.line(), "works");

    relay.silence_at("sessions/", which);
    eventually("a keep-alive is lost", || relay.has_silenced());
    let mut waiter = lock();
    // Real time: without a renewal, the lock would have ended by then.
    std::thread::sleep(SESSION_TTL_DEFAULT * 2 / 3);
    holder.close_input();
    let done = holder.end();
    assert_eq!(done.code, 0, "{}{}", done.stderr, server.log());
    assert_eq!(waiter.line(), "works");
    assert!(server.log().contains("store_silent"), "{}", server.log());
}

#[test]
fn holder_outlasts_one_silent_connection_to_postgres() {
    check("postgres", Silenced::One);
}

#[test]
fn holder_outlasts_silent_connections_to_mariadb() {
    check("mysql", Silenced::All);
}

#[test]
fn holder_outlasts_silent_connections_to_etcd() {
    check("etcd", Silenced::All);
}
