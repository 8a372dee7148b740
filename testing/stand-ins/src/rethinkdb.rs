//! A stand-in for RethinkDB. It has no disk and no replication; tests inject what their failures look like to a client.

mod comparison;
mod engine;
mod login;
mod session;
mod table;
mod wire;

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use self::comparison::compare;
use self::engine::Engine;
pub use self::table::Fault;

/// How a stand-in is set up.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The password of every user.
    pub password: String,
    /// A certificate and its key in PEM, to require TLS.
    pub identity: Option<(String, String)>,
    /// The number of other servers that it pretends to have.
    pub peers: u64,
}

/// A server on a free loopback port. It runs until its Tokio runtime ends.
pub struct StandIn {
    /// Its port.
    pub port: u16,
    engine: Arc<Mutex<Engine>>,
}

/// The URL for tests that can run on a real server: `TENURE_RETHINKDB_URL`, or else that of a new stand-in.
pub async fn test_url() -> io::Result<String> {
    match std::env::var("TENURE_RETHINKDB_URL") {
        Ok(url) if !url.is_empty() => Ok(url),
        _ => Ok(StandIn::start(Settings::default()).await?.url()),
    }
}

impl StandIn {
    /// Starts a server without databases.
    pub async fn start(settings: Settings) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let engine = Arc::new(Mutex::new(Engine::new(settings.peers + 1)));
        let stand_in = StandIn { port: listener.local_addr()?.port(), engine: engine.clone() };
        let tls = settings.identity.as_ref().map(acceptor).transpose()?;
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let (engine, tls) = (engine.clone(), tls.clone());
                let password = settings.password.clone();
                tokio::spawn(async move {
                    tcp.set_nodelay(true)?;
                    match tls {
                        Some(tls) => {
                            session::serve(tls.accept(tcp).await?, &password, &engine).await
                        }
                        None => session::serve(tcp, &password, &engine).await,
                    }
                });
            }
        });
        Ok(stand_in)
    }

    /// Its URL, without a login.
    pub fn url(&self) -> String {
        format!("rethinkdb://127.0.0.1:{}", self.port)
    }

    /// Changes a field in the configuration of all tables.
    pub fn configure(&self, setting: &str, value: &str) {
        self.engine.lock().tables.iter_mut().for_each(|table| table.config[setting] = value.into());
    }

    /// Replaces the contents of all tables by a document.
    pub fn fill_with(&self, document: &Value) {
        let id = document["id"].as_str().unwrap_or_default();
        for table in &mut self.engine.lock().tables {
            table.documents = [(id.to_owned(), document.clone())].into();
        }
    }

    /// Applies a fault to the next write.
    pub fn inject(&self, fault: Fault) {
        self.engine.lock().tables.iter_mut().for_each(|table| table.fault = Some(fault));
    }

    /// The number of changefeeds that clients have not stopped.
    pub fn changefeeds(&self) -> usize {
        self.engine.lock().tables.iter().map(table::Table::open_changefeeds).sum()
    }
}

fn acceptor((certificate, key): &(String, String)) -> io::Result<TlsAcceptor> {
    let certificate =
        CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(io::Error::other)?;
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|config| config.with_no_client_auth().with_single_cert(vec![certificate], key));
    Ok(Arc::new(config.map_err(io::Error::other)?).into())
}
