//! Connections between the nodes of a cluster: TLS 1.3 in which both sides prove that they know the shared secret.
//!
//! Each node derives the same key pair from the secret and accepts only this key (a raw public key, RFC 7250). So
//! there are no certificates to create, renew or lose, and a process without the secret can neither connect nor
//! accept connections.

use std::io;
use std::net::TcpListener as StdListener;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use hkdf::Hkdf;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use sha2::Sha256;
use tenure_log::{Accepting, Opening, Stream, Transport};
use tokio::io::{AsyncRead, ReadBuf, ReadHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::config::{ClusterConfig, PeerSecret};

/// Separates this key from any other that may be derived from the secret.
const PURPOSE: &[u8] = b"tenure: the key of the nodes of a cluster, ed25519";
/// An Ed25519 private key in PKCS#8 is this and 32 bytes.
const PKCS8_HEAD: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Accepts connections from other nodes and connects to them.
pub(crate) struct PeerTransport {
    port: StdListener,
    // Belongs to the runtime that uses it, so it is created there.
    listener: OnceCell<TcpListener>,
    endpoints: Arc<ArcSwap<Endpoints>>,
}

/// Both sides of TLS, for the current secrets.
struct Endpoints {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    verifier: Arc<SharedKeyVerifier>,
}

impl PeerTransport {
    /// Binds the address for other nodes.
    pub(crate) fn listen(config: &ClusterConfig) -> io::Result<Self> {
        let port = StdListener::bind(config.listen)?;
        port.set_nonblocking(true)?;
        let endpoints = Arc::new(ArcSwap::from_pointee(tls_endpoints(config)));
        Ok(PeerTransport { port, listener: OnceCell::new(), endpoints })
    }

    /// Uses other secrets from now on. Connections that were made with one that is not accepted any more end.
    pub(crate) fn replace_secrets(&self, config: &ClusterConfig) {
        self.endpoints.store(Arc::new(tls_endpoints(config)));
    }
}

impl Transport for PeerTransport {
    fn open(&self, address: &str) -> Opening {
        let (address, endpoints) = (address.to_owned(), self.endpoints.clone());
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let name = ServerName::try_from("node").expect("it is a name");
            let connecting = endpoints.load().connector.connect(name, stream);
            Ok(revocable(connecting.await.map_err(explain)?.into(), endpoints))
        })
    }

    fn accept(&self) -> Accepting<'_> {
        Box::pin(async {
            let listener = async || TcpListener::from_std(self.port.try_clone()?);
            let (stream, caller) = self.listener.get_or_try_init(listener).await?.accept().await?;
            let endpoints = self.endpoints.clone();
            let opening: Opening = Box::pin(async move {
                stream.set_nodelay(true)?;
                let accepting = endpoints.load().acceptor.accept(stream);
                Ok(revocable(accepting.await.map_err(explain)?.into(), endpoints))
            });
            Ok((caller.to_string(), opening))
        })
    }
}

fn revocable(stream: TlsStream<TcpStream>, endpoints: Arc<ArcSwap<Endpoints>>) -> Box<dyn Stream> {
    let key = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
    let key = key.expect("the handshake needs the key of the other side");
    let (reader, writer) = tokio::io::split(stream);
    Box::new(tokio::io::join(RevocableReader { reader, key, endpoints }, writer))
}

/// Reads from a connection for as long as the key of the other side is accepted.
struct RevocableReader {
    reader: ReadHalf<TlsStream<TcpStream>>,
    key: CertificateDer<'static>,
    endpoints: Arc<ArcSwap<Endpoints>>,
}

impl AsyncRead for RevocableReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.endpoints.load().verifier.check_key(&self.key).is_err() {
            let why = "the connection was made with a peer secret that is not accepted any more";
            return Poll::Ready(Err(io::Error::other(why)));
        }
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

/// Replaces errors about certificates, of which this protocol has none.
fn explain(error: io::Error) -> io::Error {
    let about_the_key = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match about_the_key {
        Some(Error::InvalidCertificate(_) | Error::AlertReceived(_)) => io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the other side has another peer secret, or is not a Tenure node: check --peers and --peer-secret-file",
        ),
        _ => error,
    }
}

fn tls_endpoints(config: &ClusterConfig) -> Endpoints {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let accepted = config.accepted_secret.as_ref().map(|(secret, _)| key_pair(secret));
    let ours = key_pair(&config.secret);
    let ours = Arc::new(SharedKeyVerifier { ours, accepted, provider: provider.clone() });
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(ours.clone())
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(ours.ours.clone())));
    // No resumption: every connection has to prove the secret.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(ours.clone())
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
            ours.ours.clone(),
        )));
    client.resumption = Resumption::disabled();
    Endpoints {
        acceptor: Arc::new(server).into(),
        connector: Arc::new(client).into(),
        verifier: ours,
    }
}

fn key_pair(secret: &PeerSecret) -> Arc<CertifiedKey> {
    let mut private = [0; PKCS8_HEAD.len() + 32];
    let (head, seed) = private.split_at_mut(PKCS8_HEAD.len());
    head.copy_from_slice(&PKCS8_HEAD);
    let derived = Hkdf::<Sha256>::new(None, secret.0.as_bytes()).expand(PURPOSE, seed);
    derived.expect("32 bytes are not too many");
    let private = PrivatePkcs8KeyDer::from(private.to_vec());
    let signing = aws_lc_rs::sign::any_eddsa_type(&private).expect("any 32 bytes are a key");
    let public = signing.public_key().expect("every private key has a public one");
    let public = CertificateDer::from(public.to_vec());
    Arc::new(CertifiedKey::new(vec![public], signing))
}

/// Accepts only the keys that are derived from the secrets.
#[derive(Debug)]
struct SharedKeyVerifier {
    ours: Arc<CertifiedKey>,
    /// Only while the secret is being changed.
    accepted: Option<Arc<CertifiedKey>>,
    provider: Arc<CryptoProvider>,
}

impl SharedKeyVerifier {
    fn check_key(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        // Public keys need no comparison in constant time.
        if self.accepted.iter().chain([&self.ours]).any(|key| key.cert.first() == Some(shown)) {
            return Ok(());
        }
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(shown.as_ref());
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
    }
}

fn reject_tls_1_2() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General(
        "the other side uses TLS 1.2, but nodes need 1.3: check --peers and any proxy".to_owned(),
    ))
}

impl ServerCertVerifier for SharedKeyVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(shown).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        reject_tls_1_2()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for SharedKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(shown).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        reject_tls_1_2()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn secrets(secret: &str, accepted: Option<&str>) -> ClusterConfig {
        ClusterConfig {
            node: 1,
            listen: "127.0.0.1:0".parse().unwrap(),
            peers: Default::default(),
            secret: PeerSecret(secret.to_owned()),
            secret_file: None,
            accepted_secret: accepted.map(|secret| (PeerSecret(secret.to_owned()), "file".into())),
        }
    }

    fn node(secret: &str) -> PeerTransport {
        PeerTransport::listen(&secrets(secret, None)).unwrap()
    }

    async fn connect(
        from: &PeerTransport,
        to: &PeerTransport,
    ) -> (io::Result<Box<dyn Stream>>, io::Result<Box<dyn Stream>>) {
        let address = to.port.local_addr().unwrap().to_string();
        let called = async { to.accept().await.unwrap().1.await };
        tokio::join!(from.open(&address), called)
    }

    #[tokio::test]
    async fn nodes_with_the_same_secret_can_connect() {
        let (one, two) = (node("the same for both of them"), node("the same for both of them"));
        let (calling, called) = connect(&one, &two).await;
        let (mut calling, mut called) = (calling.unwrap(), called.unwrap());
        calling.write_all(b"hello").await.unwrap();
        calling.flush().await.unwrap();
        let mut heard = [0; 5];
        called.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"hello");
    }

    #[tokio::test]
    async fn a_connection_lasts_while_its_secret_is_accepted() {
        let (old, new) = (node("old"), node("old"));
        old.replace_secrets(&secrets("old", Some("new")));
        new.replace_secrets(&secrets("new", Some("old")));
        let (calling, called) = connect(&old, &new).await;
        let (mut calling, mut called) = (calling.unwrap(), called.unwrap());
        calling.write_all(b"12").await.unwrap();
        calling.flush().await.unwrap();
        assert_eq!(called.read_u8().await.unwrap(), b'1');
        new.replace_secrets(&secrets("new", None));
        let ended = called.read_u8().await.unwrap_err();
        assert!(ended.to_string().contains("not accepted any more"), "{ended}");
        assert!(connect(&old, &new).await.1.is_err());
    }

    #[tokio::test]
    async fn another_secret_is_rejected_with_the_reason() {
        let (calling, called) = connect(&node("one secret"), &node("another secret")).await;
        for refused in [calling.err().unwrap(), called.err().unwrap()] {
            assert!(refused.to_string().contains("another peer secret"), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_connection_without_a_key_is_rejected() {
        let node = node("a secret");
        let address = node.port.local_addr().unwrap();
        let mut stranger = TcpStream::connect(address).await.unwrap();
        stranger.write_all(&[0; 64]).await.unwrap();
        assert!(node.accept().await.unwrap().1.await.is_err());
    }
}
