//! `tenure self-sign`: a certificate for servers, without an authority.

use std::fs::Permissions;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use clap::Args;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

use crate::arguments::Global;
use crate::failure::Failure;
use crate::output::Output;
use crate::pending_file::{PendingFile, cannot_write};

const CERTIFICATE_FILE: &str = "server.crt";
const KEY_FILE: &str = "server.key";
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const DAY: Duration = Duration::from_secs(86_400);
/// Each client has a copy of the certificate, so a new one is work on each machine.
const VALID_DAYS: u32 = 3653;

/// Create a TLS certificate for a server
///
/// Writes server.crt and its private key server.key into the working directory. The certificate is valid for ten years,
/// and also for loopback addresses. Clients trust it with --ca server.crt.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure self-sign locks.example.org 10.0.0.5")]
pub(crate) struct SelfSignArgs {
    /// The names or IP addresses that clients connect to
    #[arg(value_name = "HOST", required = true, value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    /// Replace existing files; clients then need the new certificate
    #[arg(long)]
    overwrite: bool,
}

pub(crate) fn run(arguments: &SelfSignArgs, global: &Global) -> Result<(), Failure> {
    let mut hosts = arguments.hosts.clone();
    hosts.extend(LOOPBACK.map(String::from).into_iter().filter(|it| !arguments.hosts.contains(it)));
    let (certificate, key) = sign(&hosts, SystemTime::now())
        .map_err(|error| Failure::usage(format!("cannot create the certificate: {error}")))?;
    let create = |name| PendingFile::create(Path::new(name), arguments.overwrite);
    let certificate = create(CERTIFICATE_FILE)?.with_text(&certificate)?;
    let public = certificate.temporary.as_file().set_permissions(Permissions::from_mode(0o644));
    public.map_err(|error| cannot_write(Path::new(CERTIFICATE_FILE), &error))?;
    create(KEY_FILE)?.with_text(&key)?.persist()?;
    certificate.persist()?;
    let out = Output::new(global.json, global.quiet, global.verbose);
    if out.json {
        return out.json(
            &serde_json::json!({ "cert": CERTIFICATE_FILE, "key": KEY_FILE, "hosts": hosts }),
        );
    }
    if out.quiet {
        return Ok(());
    }
    out.line(&format!("{CERTIFICATE_FILE} and {KEY_FILE} for {}", hosts.join(", ")))?;
    out.print_hint(&format!("to use them, add this to tenure serve: --listen 0.0.0.0:7420 --tls-cert {CERTIFICATE_FILE} --tls-key {KEY_FILE}"))
}

/// The certificate and its key, in PEM.
fn sign(hosts: &[String], now: SystemTime) -> Result<(String, String), rcgen::Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, "Tenure server");
    // A client's clock may be behind.
    (parameters.not_before, parameters.not_after) =
        ((now - DAY).into(), (now + VALID_DAYS * DAY).into());
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok((parameters.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn host(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => Err("give an address that clients connect to"),
        Ok(address) => Ok(address.to_string()),
        Err(_) if name.strip_prefix("*.").unwrap_or(&name).split('.').all(is_label) => Ok(name),
        Err(_) => Err("give a host name in ASCII or an IP address, without scheme and port"),
    }
}
