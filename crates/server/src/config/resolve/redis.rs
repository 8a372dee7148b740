//! The configuration of the Redis port.

use tenure_store::redaction::shown_value;

use super::address;
use crate::config::error::{ConfigError, value};
use crate::config::{Overrides, RedisConfig, file};

pub(super) fn resolve(
    flags: &Overrides,
    file: &file::RedisSection,
) -> Result<RedisConfig, ConfigError> {
    // An empty text in the file means "not set", as in the reference configuration.
    let pick = |flag: &Option<String>, file: &Option<String>| {
        flag.clone().or(file.clone()).filter(|text| !text.is_empty())
    };
    let listen = flags.redis_listen.as_ref().or(file.listen.as_ref()).into_iter().flatten();
    let listen = listen.filter(|text| !text.is_empty()).map(|text| address("redis.listen", text));
    let advertise = pick(&flags.redis_advertise, &file.advertise);
    let config = RedisConfig {
        listen: listen.collect::<Result<_, _>>()?,
        sentinel: pick(&flags.redis_sentinel, &file.sentinel),
        advertise: advertise.as_deref().map(host_and_port).transpose()?,
    };
    if !config.listen.is_empty() && !cfg!(feature = "redis-port") {
        return Err(value(
            "redis.listen",
            "this program was built without the feature `redis-port`: use a build that has it, or remove --redis-listen",
        ));
    }
    if config.sentinel.is_some() && config.listen.is_empty() {
        return Err(value("redis.sentinel", "needs --redis-listen"));
    }
    if config.advertise.is_some() && config.sentinel.is_none() {
        return Err(value("redis.advertise", "needs --redis-sentinel"));
    }
    Ok(config)
}

/// Sentinels return the host of IPv6 without brackets.
fn host_and_port(text: &str) -> Result<(String, u16), ConfigError> {
    let parsed = text.rsplit_once(':').and_then(|(host, port)| {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_host = !host.is_empty() && !host.contains(['/', ' ']);
        Some((host.to_owned(), port.parse().ok().filter(|port| is_host && *port > 0)?))
    });
    parsed.ok_or_else(|| {
        value(
            "redis.advertise",
            format!("`{}` is not HOST:PORT, such as 10.0.0.5:7479", shown_value(text)),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_is_a_host_and_a_port() {
        assert_eq!(host_and_port("node-1.example:7479").unwrap(), ("node-1.example".into(), 7479));
        assert_eq!(host_and_port("[::1]:7479").unwrap(), ("::1".into(), 7479));
        for wrong in ["node-1", ":7479", "node-1:0", "redis://node-1:7479"] {
            assert!(host_and_port(wrong).unwrap_err().to_string().contains(wrong));
        }
    }
}
