//! The settings that a reload does not apply.

use super::Config;

/// The names of the settings that differ between two values.
macro_rules! differing {
    ($old:expr, $new:expr, { $($name:literal: $($field:ident).+,)+ }) => {
        [$(($name, $old.$($field).+ != $new.$($field).+)),+]
            .into_iter()
            .filter_map(|(name, differs)| differs.then_some(name))
    };
}

impl Config {
    /// The settings of the file that `fresh` changes, and that need a restart.
    pub(crate) fn settings_needing_restart(&self, fresh: &Config) -> Vec<&'static str> {
        let mut names = Vec::from_iter(differing!(self, fresh, {
            "server.listen": listen,
            "server.admin_listen": admin_listen,
            "server.name": settings.name,
            "server.insecure": insecure,
            "server.cors_origins": settings.cors_origins,
            "server.dashboard": settings.dashboard,
            "server.hold": settings.hold,
            "server.idle_timeout": connections.idle_timeout,
            "server.header_timeout": connections.header_timeout,
            "server.drain": settings.drain,
            "backend.data": data,
            "backend.durability": settings.durability,
            "backend.store": store,
            "backend.epoch": epoch,
            "backend.format_version": format_version,
            "limits.connections": connections.total_max,
            "limits.connections_per_address": connections.per_address_max,
            "limits.session_waits": connections.session_waits_max,
            "limits.waiters": settings.waiters_max,
            "limits.sessions": settings.sessions_max,
            "limits.shares": settings.shares,
            "limits.changes_kept": changes_kept,
            "limits.incidents_kept": incidents_kept,
            "limits.long_wait": long_wait,
            "doubledutch.enabled": settings.doubledutch.enabled,
            "doubledutch.status_tokens": settings.doubledutch.status_tokens,
            "log.format": log.format,
            "log.slow": settings.slow,
            "log.access": settings.access_log,
            "redis.listen": redis.listen,
            "redis.sentinel": redis.sentinel,
            "redis.advertise": redis.advertise,
        }));
        names.extend(self.differing_in_optional_sections(fresh));
        names
    }

    fn differing_in_optional_sections(&self, fresh: &Config) -> Vec<&'static str> {
        let mut names = Vec::new();
        match (&self.tls, &fresh.tls) {
            (Some(old), Some(new)) => names.extend(differing!(old, new, {
                "tls.cert": cert,
                "tls.key": key,
                "tls.client_ca": client_ca,
            })),
            (None, None) => {}
            _ => names.push("tls.cert"),
        }
        match (&self.cluster, &fresh.cluster) {
            (Some(old), Some(new)) => names.extend(differing!(old, new, {
                "cluster.node_id": node,
                "cluster.peer_listen": listen,
                "cluster.peers": peers,
            })),
            (None, None) => {}
            _ => names.push("cluster.peers"),
        }
        match (&self.zmq, &fresh.zmq) {
            (Some(old), Some(new)) => names.extend(differing!(old, new, {
                "zmq.bind": bind,
                "zmq.tables": tables,
                "zmq.topics": topics,
            })),
            (None, None) => {}
            _ => names.push("zmq.bind"),
        }
        names
    }
}
