//! The crate `tenure`, at a server and without one.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tenure::api::ChangeEvent;
use tenure::{AcquireError, Event, Op, Tenure};
use tenure_test_databases::tenure::{TenureServer, command};

const CONFIG: &str = r#"
[tls]
cert = "server.crt"
key = "server.key"
client_ca = "ca.crt"

[[keys]]
name = "client"
roles = ["read", "lock", "write", "operator"]
"#;
/// Not a whole number of seconds, so that its JSON is a fraction.
const WAIT: Duration = Duration::from_millis(1500);

pub(crate) async fn use_server() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    write_certificates(path);
    let mut server = TenureServer::new(path, CONFIG).unwrap();
    server.set_flag("--data", "data");
    let program = env::var_os("TENURE_BIN").expect("TENURE_BIN names the server's program");
    server.start(command(program).current_dir(path)).unwrap();
    let url = server.await_serving().unwrap();
    assert!(url.starts_with("https:"), "{url}");
    let connect = Tenure::at(&url).ca(path.join("ca.crt"));
    let connect = connect.client_cert(path.join("client.crt"), path.join("client.key"));
    use_client(connect.connect().await.unwrap()).await;
}

pub(crate) async fn use_memory() {
    use_client(Tenure::connect("memory:").await.unwrap()).await;
}

/// A server stores them in that order.
pub(crate) async fn store_resource() {
    let tenure = Tenure::connect("memory:").await.unwrap();
    let resources = tenure.resources::<Value>("network");
    let work = resources.begin(Op::create("n1", json!({"b": {"d": 1, "c": 2}, "a": 3}))).await;
    work.unwrap().commit().await.unwrap();
    let found = resources.get("n1").await.unwrap().unwrap();
    assert_eq!(found.value.to_string(), r#"{"a":3,"b":{"c":2,"d":1}}"#);
}

/// A program without `arbitrary_precision` could not read it.
pub(crate) async fn store_huge_number() {
    let tenure = Tenure::connect("memory:").await.unwrap();
    let value: Value = r#"{"sizes":[1e999]}"#.parse().unwrap();
    let row = tenure.table::<Value>("port").create("p1", &value).await.map(drop);
    assert!(row.unwrap_err().to_string().contains("out of range"));
    let resources = tenure.resources::<Value>("network");
    let work = resources.begin(Op::create("n1", value)).await.map(drop);
    assert!(work.unwrap_err().to_string().contains("out of range"));
}

async fn use_client(tenure: Tenure) {
    use_lock(&tenure).await;
    use_table(&tenure).await;
    tenure.admin().stats().await.unwrap();
    tenure.close().await.unwrap();
}

/// Changes and details are read through a buffer or a `Value`, which treat fractions in their own ways.
async fn use_lock(tenure: &Tenure) {
    let mut changes = tenure.changes().locks().stream().await.unwrap();
    let grant = tenure.lock("a").acquire().await.unwrap();
    let second = tenure.lock("a").owner(&tenure.owner("second")).wait(WAIT).acquire().await;
    assert!(matches!(second, Err(AcquireError::TimedOut(_))), "{second:?}");
    grant.release().await.unwrap();
    assert!(!tenure.why("a").await.unwrap().history.is_empty());
    loop {
        let event = changes.next().await.unwrap().unwrap();
        if let Event::Change { change: ChangeEvent::Lock { held: Some(held), .. }, .. } = event {
            assert!(!held.get().is_zero());
            return;
        }
    }
}

async fn use_table(tenure: &Tenure) {
    let table = tenure.table::<Value>("port");
    let mut changes = table.changes().stream().await.unwrap();
    let written = json!({"load": 0.25, "id": 7});
    table.create("p1", &written).await.unwrap();
    assert_eq!(table.get("p1").await.unwrap().unwrap().value, written);
    let event = changes.next().await.unwrap().unwrap();
    let Event::Change { change: ChangeEvent::Row { value: Some(value), .. }, .. } = event else {
        panic!("{event:?}")
    };
    assert_eq!(value.as_str(), written.to_string());
}

/// Writes an authority's certificate, and one with its key for the server and for the client.
fn write_certificates(directory: &Path) {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    fs::write(directory.join("ca.crt"), authority.pem()).unwrap();
    for name in ["server", "client"] {
        let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &authority).unwrap();
        fs::write(directory.join(format!("{name}.crt")), certificate.pem()).unwrap();
        fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}
