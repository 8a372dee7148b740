//! The quota of a member. Before 3.6, only its metrics show it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use super::members::PORT;
use super::protocol::StatusResponse;
use crate::drivers::options::{self, Tls};
use crate::drivers::tls_config::client_config;
use crate::{BadUrl, StoreUrl};

/// The default of `--quota-backend-bytes`, and the largest quota that etcd recommends.
const USUAL_QUOTAS: [i64; 2] = [2 << 30, 8 << 30];
pub(super) const MIB: i64 = 1 << 20;
const METRIC: &str = "etcd_server_quota_backend_bytes ";
/// How often the metrics are read: a restart of the member can change its quota.
const READ_INTERVAL: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const METRICS_BYTES_MAX: u64 = 8 << 20;

/// Finds the quotas of the members in a URL.
pub(super) struct QuotaReader {
    addresses: Vec<String>,
    tls: Option<Tls>,
    /// When the metrics of each member were requested, and the last quota that they had.
    known: Mutex<BTreeMap<usize, (Instant, Option<i64>)>>,
}

impl QuotaReader {
    /// Opens no connection.
    pub(super) fn of(url: &StoreUrl) -> Result<Self, BadUrl> {
        let (addresses, tls) = (url.addresses(PORT), options::tls(url)?);
        Ok(QuotaReader { addresses, tls, known: Mutex::default() })
    }

    /// The quota in bytes of the member with this index and status.
    pub(super) async fn quota(&self, member: usize, status: &StatusResponse) -> Option<i64> {
        if status.db_size_quota > 0 {
            return Some(status.db_size_quota);
        }
        let (read_at, mut quota) = self.known.lock().get(&member).copied().unzip();
        if read_at.is_none_or(|at| at.elapsed() >= READ_INTERVAL) {
            let read = timeout(READ_TIMEOUT, self.read(&self.addresses[member])).await;
            quota = Some(read.ok().flatten().or(quota.flatten()));
            self.known.lock().insert(member, (Instant::now(), quota.flatten()));
        }
        quota.flatten().or(assumed_quota(status.db_size))
    }

    /// Not on the connection of the requests: without TLS, etcd takes all of HTTP/2 for gRPC.
    async fn read(&self, address: &str) -> Option<i64> {
        let stream = TcpStream::connect(address).await.ok()?;
        let Some(tls) = &self.tls else { return request_quota(stream, address).await };
        let (host, _) = address.rsplit_once(':')?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok()?;
        let connector = TlsConnector::from(Arc::new(client_config(tls).ok()?));
        request_quota(connector.connect(name, stream).await.ok()?, address).await
    }
}

/// The lowest usual quota that a member with a file of this size can have.
pub(super) fn assumed_quota(file_bytes: i64) -> Option<i64> {
    USUAL_QUOTAS.into_iter().find(|quota| file_bytes < *quota)
}

async fn request_quota(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &str,
) -> Option<i64> {
    // A response to HTTP/1.0 has no chunks.
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut response = Vec::new();
    // What has arrived before an error may be enough.
    let _ = stream.take(METRICS_BYTES_MAX).read_to_end(&mut response).await;
    quota_in(&String::from_utf8_lossy(&response))
}

fn quota_in(metrics: &str) -> Option<i64> {
    let line = metrics.split_inclusive('\n').find_map(|line| line.strip_prefix(METRIC))?;
    let bytes: f64 = line.strip_suffix('\n')?.parse().ok()?;
    (bytes > 0.0).then_some(bytes as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_with_a_positive_number_is_a_quota() {
        let quota = |value: &str| quota_in(&format!("# TYPE {METRIC}gauge\n{METRIC}{value}"));
        assert_eq!(quota("2.147483648e+09\n"), Some(2 << 30));
        assert_eq!(["2.14", "-1\n", "NaN\n"].map(quota), [None; 3]);
    }
}
