//! Converts the TLS options of a URL for drivers that use rustls directly.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::options::Tls;
use crate::BadUrl;

pub(super) fn client_config(tls: &Tls) -> Result<ClientConfig, BadUrl> {
    let mut roots = RootCertStore::empty();
    match &tls.authority {
        Some(pem) => {
            for certificate in certificates(pem, "the option `ca`")? {
                roots.add(certificate).map_err(|error| wrong("the option `ca`", error))?;
            }
        }
        None => {
            let trusted = rustls_native_certs::load_native_certs().certs;
            roots.add_parsable_certificates(trusted);
        }
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| wrong("the option `tls`", error))?
        .with_root_certificates(roots);
    let Some((certificate, key)) = &tls.identity else { return Ok(config.with_no_client_auth()) };
    let chain = certificates(certificate, "the option `cert`")?;
    let key =
        PrivateKeyDer::from_pem_slice(key).map_err(|error| wrong("the option `key`", error))?;
    config.with_client_auth_cert(chain, key).map_err(|error| wrong("the option `cert`", error))
}

fn certificates(pem: &[u8], part: &'static str) -> Result<Vec<CertificateDer<'static>>, BadUrl> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(wrong(part, "it contains no certificate")),
        Err(error) => Err(wrong(part, error)),
    }
}

fn wrong(part: &'static str, why: impl std::fmt::Display) -> BadUrl {
    BadUrl::Part { part, why: format!("names a file that cannot be used: {why}") }
}
