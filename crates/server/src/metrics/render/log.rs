//! The metrics of the log.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use tenure_core::{Machine, Unready};
use tenure_log::{Histogram, Log};

use super::{gauge, labelled, registered};

/// Registers the metrics of the log.
pub(super) fn register(r: &mut Registry, log: &Log) {
    let (status, meters) = (log.status(), log.metrics());
    let serves =
        status.reason != Some(Unready::NoQuorum) && status.reason != Some(Unready::Starting);
    let leads = serves && status.leader == Some(status.node);
    gauge(r, "raft_leader", "1 on the node that leads", f64::from(u8::from(leads)));
    gauge(r, "raft_term", "The Raft term", status.term as f64);
    let peer = [(status.node.to_string(), meters.commit_lag() as f64)];
    let peer = peer.iter().map(|(node, lag)| (node.as_str(), *lag));
    labelled(r, "raft_commit_lag", "Entries written and not in effect yet", "peer", peer);
    let lags = status.follower_lags.iter().filter(|_| leads);
    let lags: Vec<_> = lags.map(|(node, lag)| (node.to_string(), *lag as f64)).collect();
    let lags = lags.iter().map(|(node, lag)| (node.as_str(), *lag));
    labelled(r, "raft_follower_lag", "Entries of the leader that a node lacks", "peer", lags);
    let elections = ConstCounter::new(meters.elections());
    registered(r, "elections", "Terms that this node began as the leader", elections);
    let stall = meters.clock_stall().as_secs_f64();
    gauge(
        r,
        "clock_stall_seconds",
        "Time since the start during which leases did not run out",
        stall,
    );
    gauge(r, "log_bytes", "Bytes of log since the last snapshot", meters.log_bytes() as f64);
    if let Ok(used) = log.read_local(Machine::table_usage) {
        gauge(r, "tables", "Tables, including the internal ones", used.tables as f64);
        gauge(r, "row_bytes", "Bytes of the values in all tables", used.bytes as f64);
    }
    if let Some(free) = status.disk_free_bytes {
        gauge(r, "disk_free_bytes", "Bytes free on the log's disk", free as f64);
    }
    r.register_collector(Box::new(LogHistogram {
        name: "log_sync_seconds",
        help: "Time of a sync of the log",
        histogram: meters.sync_seconds(),
    }));
    r.register_collector(Box::new(LogHistogram {
        name: "log_batch_commands",
        help: "Commands per write of the log",
        histogram: meters.batch_commands(),
    }));
    r.register_collector(Box::new(LogHistogram {
        name: "snapshot_seconds",
        help: "Time of a snapshot",
        histogram: meters.snapshot_seconds(),
    }));
    r.register_collector(Box::new(DiskErrors(meters.errors())));
}

/// A histogram that the log measures.
#[derive(Debug)]
struct LogHistogram {
    name: &'static str,
    help: &'static str,
    histogram: Histogram,
}

impl Collector for LogHistogram {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut below = 0;
        // The log's buckets are cumulative, the encoder's are not.
        let buckets = self.histogram.buckets.iter().map(|(bound, upto)| {
            let between = upto.saturating_sub(below);
            below = *upto;
            (*bound, between)
        });
        let buckets: Vec<(f64, u64)> = buckets.collect();
        let mut metric =
            encoder.encode_descriptor(self.name, self.help, None, MetricType::Histogram)?;
        let (sum, count) = (self.histogram.sum, self.histogram.count);
        metric.encode_histogram::<[(&str, &str); 0]>(sum, count, &buckets, None)
    }
}

/// Failed disk operations by kind.
#[derive(Debug)]
struct DiskErrors(Vec<(&'static str, u64)>);

impl Collector for DiskErrors {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Failed operations of the disk";
        let mut metric =
            encoder.encode_descriptor("log_errors", help, None, MetricType::Counter)?;
        for (op, count) in &self.0 {
            let labels = [("op", *op)];
            ConstCounter::new(*count).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
