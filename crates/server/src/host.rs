//! The server as the host of the service: its settings, keys, shutdown and counters.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_service::{CountedEvent, HOLD_MAX, Host, Identity, KeyPrefixes};

use crate::config::Settings;
use crate::drain::Drain;
use crate::keys::Keys;
use crate::metrics::Metrics;

pub(crate) struct ServerHost {
    keys: Keys,
    drain: Drain,
    metrics: Metrics,
    hold: Duration,
    waiters_max: usize,
    sessions_max: usize,
    shares: bool,
    is_short_lived: bool,
}

impl ServerHost {
    pub(crate) fn new(keys: &Keys, drain: &Drain, metrics: &Metrics, settings: &Settings) -> Self {
        ServerHost {
            keys: keys.clone(),
            drain: drain.clone(),
            metrics: metrics.clone(),
            hold: settings.hold.min(HOLD_MAX),
            waiters_max: settings.waiters_max,
            sessions_max: settings.sessions_max,
            shares: settings.shares,
            is_short_lived: settings.is_short_lived,
        }
    }
}

impl Host for ServerHost {
    fn hold(&self) -> Duration {
        self.hold
    }

    fn waiters_max(&self) -> usize {
        self.waiters_max
    }

    fn sessions_max(&self) -> usize {
        self.sessions_max
    }

    fn clients_reconnect(&self) -> bool {
        true
    }

    fn is_short_lived(&self) -> bool {
        self.is_short_lived
    }

    fn is_draining(&self) -> bool {
        self.drain.is_draining()
    }

    fn drain_begun(&self) -> BoxFuture<'_, ()> {
        self.drain.begun().boxed()
    }

    fn key_revoked<'a>(&'a self, identity: &'a Identity) -> BoxFuture<'a, ()> {
        self.keys.revoked(identity).boxed()
    }

    fn has_several_keys(&self) -> bool {
        self.shares && self.keys.has_several()
    }

    fn key_prefixes(&self) -> Arc<KeyPrefixes> {
        if self.shares { self.keys.prefixes() } else { Arc::default() }
    }

    fn delay_response(&self) -> Box<dyn Send> {
        Box::new(self.metrics.delay_response())
    }

    fn count(&self, event: CountedEvent<'_>) {
        match event {
            CountedEvent::Granted(granted) => self.metrics.granted(granted),
            CountedEvent::NotGranted(claim, refusal) => self.metrics.not_granted(claim, refusal),
            CountedEvent::WaitAbandoned(claim) => self.metrics.cancelled(claim),
            CountedEvent::Renewed { is_lost } => self.metrics.renewed(is_lost),
            CountedEvent::ReleasedTooLate => self.metrics.release_lost(),
            CountedEvent::Repeated => self.metrics.replayed(),
            CountedEvent::LimitReached(limit, max) => self.metrics.limit_hit(limit, max),
            CountedEvent::WriteLost(lost) => self.metrics.write_lost(lost),
        }
    }
}
