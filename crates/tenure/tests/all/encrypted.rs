//! HTTPS: certificates of servers and clients.

use std::path::PathBuf;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use tempfile::TempDir;
use tenure::{Attempt, Connect, ConnectError, LossReason, Tenure, Whose};

use crate::world::{KEY, Server, soon};

/// The certificate authority and the certificates it has signed, as files.
pub(crate) struct Files {
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    client_cert: PathBuf,
    client_key: PathBuf,
}

impl Files {
    pub(crate) fn write(dir: &TempDir) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let file = |name: &str, text: String| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let signed = |params: CertificateParams| {
            let key = KeyPair::generate().unwrap();
            (params.signed_by(&key, &ca).unwrap().pem(), key.serialize_pem())
        };
        let server = signed(CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap());
        let mut client = CertificateParams::new(Vec::new()).unwrap();
        client.distinguished_name.push(DnType::CommonName, "ci");
        client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let client = signed(client);
        Files {
            ca: file("ca.pem", ca.pem()),
            cert: file("cert.pem", server.0),
            key: file("key.pem", server.1),
            client_cert: file("client.pem", client.0),
            client_key: file("client-key.pem", client.1),
        }
    }
}

fn start() -> (Server, Files) {
    let dir = tempfile::tempdir().unwrap();
    let files = Files::write(&dir);
    let keys = "[[keys]]\nname = \"ci\"\nroles = [\"lock\"]\n";
    let server = Server::start_in(dir, keys, |overrides| {
        overrides.tls_cert = Some(files.cert.clone());
        overrides.tls_key = Some(files.key.clone());
        overrides.client_ca = Some(files.ca.clone());
    });
    (server, files)
}

fn connect(server: &Server) -> Connect {
    Tenure::at(&server.url().replace("http:", "https:")).retry(Duration::from_millis(300))
}

#[tokio::test]
async fn a_server_of_a_trusted_authority_is_used_encrypted() {
    let (server, files) = start();
    let tenure = connect(&server).api_key(KEY).ca(&files.ca).connect().await.unwrap();
    // More requests than one connection carries, waiting ones among them.
    let holder = tenure.lock("a").acquire().await.unwrap();
    let waiting: Vec<_> = (0..150)
        .map(|_| {
            let tenure = tenure.clone();
            tokio::spawn(async move { tenure.lock("a").shared().acquire().await })
        })
        .collect();
    let lost = holder.lost();
    tenure.admin().break_grant("a", Whose::Token(holder.token()), "a test").await.unwrap();
    assert!(matches!(soon(lost).await.reason, LossReason::Broken { .. }));
    for waiter in waiting {
        soon(waiter).await.unwrap().unwrap().release().await.unwrap();
    }
    drop(holder);
    tenure.close().await.unwrap();
}

#[tokio::test]
async fn a_server_with_an_untrusted_certificate_is_refused() {
    let (server, _files) = start();
    let refused = soon(connect(&server).api_key(KEY).connect()).await.unwrap_err();
    let ConnectError::Refused(error) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("certificate"), "{error}");
    let absent = server.path().join("no-such-file");
    let refused = connect(&server).api_key(KEY).ca(absent).connect().await.unwrap_err();
    assert!(matches!(refused, ConnectError::Tls(_)), "{refused:?}");
}

#[tokio::test]
async fn a_client_certificate_is_a_key() {
    let (server, files) = start();
    let connect = connect(&server).ca(&files.ca);
    let tenure =
        connect.client_cert(&files.client_cert, &files.client_key).connect().await.unwrap();
    let info = tenure.admin().info().await.unwrap();
    assert_eq!(info.key.name.as_str(), "ci");
    assert!(matches!(tenure.lock("a").try_acquire().await.unwrap(), Attempt::Granted(_)));
}

/// The error of a connection that is retried for a minute unless the error is permanent.
async fn refused_at_once(url: &str, ca: Option<&PathBuf>) -> String {
    let mut connect = Tenure::at(url).api_key(KEY).connect_timeout(Duration::from_secs(60));
    if let Some(ca) = ca {
        connect = connect.ca(ca);
    }
    soon(connect.connect()).await.unwrap_err().to_string()
}

#[tokio::test]
async fn permanent_tls_errors_are_reported_at_once_with_a_remedy() {
    let (server, files) = start();
    let encrypted = server.url().replace("http:", "https:");
    let unknown = refused_at_once(&encrypted, None).await;
    assert!(unknown.contains("authority") && unknown.contains("TENURE_CA"), "{unknown}");
    let plain = refused_at_once(&server.url(), None).await;
    assert!(plain.contains("HTTP"), "{plain}");
    let by_name = encrypted.replace("127.0.0.1", "localhost");
    let other_name = refused_at_once(&by_name, Some(&files.ca)).await;
    assert!(other_name.contains("127.0.0.1") && other_name.contains("TENURE_URL"), "{other_name}");
    let unencrypted = Server::start("memory");
    let url = unencrypted.url().replace("http:", "https:");
    let no_tls = refused_at_once(&url, Some(&files.ca)).await;
    assert!(no_tls.contains(&format!("try {}", unencrypted.url())), "{no_tls}");
}

#[tokio::test]
async fn a_ca_certificate_of_a_server_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let (cert, key_file) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let server = Server::start_in(dir, "", |overrides| {
        overrides.tls_cert = Some(cert.clone());
        overrides.tls_key = Some(key_file);
    });
    let refused = refused_at_once(&server.url().replace("http:", "https:"), Some(&cert)).await;
    assert!(refused.contains("CA:FALSE"), "{refused}");
}

#[tokio::test]
async fn an_unusable_private_key_is_rejected_with_the_reason() {
    let (server, files) = start();
    let refused = |text: &str| {
        let key = server.path().join("some-key.pem");
        std::fs::write(&key, text).unwrap();
        let connect = connect(&server).ca(&files.ca).client_cert(&files.client_cert, key);
        async { connect.connect().await.unwrap_err().to_string() }
    };
    let begins = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
    let encrypted = refused(&format!("{begins}\nAAAA\n")).await;
    assert!(encrypted.contains("passphrase"), "{encrypted}");
    let empty = refused("").await;
    assert!(empty.contains("some-key.pem has no private key"), "{empty}");
}

#[tokio::test]
async fn a_renewed_certificate_is_accepted_while_the_client_runs() {
    let (mut server, files) = start();
    let ca = server.path().join("known-ca.pem");
    // With a byte order mark, as editors on Windows write it.
    let marked = |text: Vec<u8>| [b"\xEF\xBB\xBF".as_slice(), &text].concat();
    std::fs::write(&ca, marked(std::fs::read(&files.ca).unwrap())).unwrap();
    let url = server.url().replace("http:", "https:");
    let connect = Tenure::at(&url).api_key(KEY).ca(&ca);
    let tenure = connect.session_ttl(Duration::from_secs(10)).connect().await.unwrap();
    let grant = tenure.lock("a").acquire().await.unwrap();
    server.stop();
    let renewed = tempfile::tempdir().unwrap();
    let renewed = Files::write(&renewed);
    for (new, old) in
        [(&renewed.cert, &files.cert), (&renewed.key, &files.key), (&renewed.ca, &files.ca)]
    {
        std::fs::copy(new, old).unwrap();
    }
    server.run();
    let refused = soon(tenure.admin().info()).await.unwrap_err().to_string();
    assert!(refused.contains("certificate"), "{refused}");
    std::fs::copy(&renewed.ca, &ca).unwrap();
    // The server has lost its locks, which were in memory. The connection is what counts here.
    let info = soon(tenure.admin().info()).await.unwrap();
    assert_eq!(info.backend, "log");
    drop(grant);
}

#[tokio::test]
async fn each_certificate_error_names_the_setting_to_change() {
    let (server, files) = start();
    let others = tempfile::tempdir().unwrap();
    let other = Files::write(&others);
    let Files { ca, client_cert: cert, client_key: key, .. } = &files;
    let absent = &server.path().join("absent");
    for (ca, cert, key, setting) in [
        (absent, cert, key, "TENURE_CA"),
        (key, cert, key, "TENURE_CA"),
        (&other.ca, cert, key, "TENURE_CA"),
        (ca, absent, key, "TENURE_CERT"),
        (ca, key, key, "TENURE_CERT"),
        (ca, cert, absent, "TENURE_KEY"),
        (ca, cert, cert, "TENURE_KEY"),
        (ca, cert, &other.client_key, "TENURE_KEY"),
        // Valid, but no key has its name.
        (ca, &files.cert, &files.key, "[[keys]]"),
    ] {
        let connect = connect(&server).ca(ca).client_cert(cert, key);
        let refused = soon(connect.connect()).await.unwrap_err().to_string();
        assert!(refused.contains(setting), "{ca:?}, {cert:?}, {key:?}: {refused}");
    }
}
