use std::net::SocketAddr;
use std::sync::Arc;

use tenure_core::{KeyName, Role};
use tenure_log::{Log, Options};
use tenure_service::{Identity, Limited, NotIdentified, Service};

use super::*;
use crate::Reason;
use crate::invocation::tests::FakeSocket;

struct Anyone;

impl Client for Anyone {
    fn identify(&self, _: Option<&[u8]>) -> Result<Arc<Identity>, NotIdentified> {
        Ok(Arc::new(Identity {
            name: KeyName::new("test").unwrap(),
            roles: vec![Role::Lock],
            prefixes: tenure_core::Prefixes::default(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        }))
    }

    fn admit(&mut self, _: &KeyName, _: usize, _: &dyn Fn() -> bool) -> Result<(), Limited> {
        Ok(())
    }

    fn load_key<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn access_line(&self, _: Option<&[u8]>) -> Option<Box<AccessLine>> {
        None
    }

    fn local_address(&self) -> Option<SocketAddr> {
        None
    }

    fn revoked(&self, _: Arc<Identity>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn set_busy(&mut self, _: bool) {}

    fn count_rejection(&self, _: Reason) {}
}

async fn serve(port: &Port, stream: &mut dyn Stream) {
    let never = || std::future::pending().boxed();
    port.serve(stream, &mut Anyone, &FakeSocket { has_ended: false }, never(), never()).await;
}

/// The replies to a client that sends all its commands and then closes its side.
async fn replies(commands: &str) -> String {
    let log = Log::open(Options::memory()).await.unwrap();
    let port = Port::new(Service::in_process(Arc::new(log)), None);
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    near.write_all(commands.as_bytes()).await.unwrap();
    near.shutdown().await.unwrap();
    serve(&port, &mut far).await;
    let mut replies = String::new();
    near.read_to_string(&mut replies).await.unwrap();
    replies
}

#[tokio::test]
async fn commands_on_one_key_keep_their_order_in_a_long_pipeline() {
    let keys = 3 * COMMANDS_MAX;
    let cycle = |key| {
        format!("SET {key} v NX\nSET hot {key} NX\nGET {key}\nDEL {key}\nDELIFEQ hot {key}\n")
    };
    let commands: String = (0..keys).map(cycle).collect();
    assert!(replies(&commands).await == "+OK\r\n+OK\r\n$1\r\nv\r\n:1\r\n:1\r\n".repeat(keys));
}

#[tokio::test]
async fn client_that_reads_no_replies_delays_no_other_on_its_key() {
    let log = Log::open(Options::memory()).await.unwrap();
    let port = Port::new(Service::in_process(Arc::new(log)), None);
    let [(mut slow, mut slow_end), (mut other, mut other_end)] = [64; 2].map(tokio::io::duplex);
    let clients = async {
        // The reply to `INFO` fills the pipe.
        slow.write_all(b"INFO\nSETNX k a\nDEL k\nSETNX k b\n").await.unwrap();
        slow.read_u8().await.unwrap();
        other.write_all(b"GET k\n").await.unwrap();
        let mut reply = [0; 5];
        other.read_exact(&mut reply).await.unwrap();
        reply
    };
    tokio::select! {
        reply = clients => assert_eq!(&reply, b"$1\r\nb"),
        _ = futures::future::join(serve(&port, &mut slow_end), serve(&port, &mut other_end)) => panic!("closed"),
    }
}

#[tokio::test]
async fn reply_has_the_protocol_of_its_command() {
    let replies = replies("SET a v NX\nSET a v NX\nHELLO 3\nSET a v NX\nQUIT\nPING\n").await;
    assert!(
        replies.starts_with("+OK\r\n$-1\r\n%7") && replies.ends_with("_\r\n+OK\r\n"),
        "{replies}"
    );
}

#[test]
fn secret_is_found_in_each_form_of_login() {
    let secret = |command: &'static str| {
        secret_of_login(&command.split(' ').map(Bytes::from).collect::<Vec<_>>()).cloned()
    };
    for login in ["AUTH s", "auth user s", "HELLO 3 SETNAME n auth user s"] {
        assert_eq!(secret(login).unwrap(), "s", "{login}");
    }
    assert_eq!(["AUTH", "HELLO 3", "SET auth a b"].map(secret), [None, None, None]);
}
