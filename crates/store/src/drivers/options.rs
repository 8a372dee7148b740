//! URL options that most drivers have.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::redaction::{shown_file, shown_path};
use crate::url::{BadUrl, StoreUrl};

/// Default time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Valid values of the option `timeout`, in seconds.
const TIMEOUT_SECONDS: std::ops::RangeInclusive<f64> = 0.05..=600.0;

/// The option `timeout`, such as `2.5`, `500ms` or `1m30s`. The default is 10 s.
pub(super) fn timeout(url: &StoreUrl) -> Result<Duration, BadUrl> {
    let Some(text) = url.option("timeout") else { return Ok(TIMEOUT) };
    let seconds = seconds(text).filter(|seconds| TIMEOUT_SECONDS.contains(seconds));
    let why = || format!("must be a duration from 50ms to 10m, such as 2.5 or 30s, not `{text}`");
    let seconds =
        seconds.ok_or_else(|| BadUrl::Part { part: "the option `timeout`", why: why() })?;
    Ok(Duration::from_secs_f64(seconds))
}

/// A number of seconds, or numbers with the units that fit a timeout, the largest first.
fn seconds(text: &str) -> Option<f64> {
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }
    let (mut rest, mut sum, mut larger_unit) = (text, 0.0, f64::INFINITY);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| c.is_ascii_alphabetic())?);
        let units = [("ms", 0.001), ("s", 1.0), ("min", 60.0), ("m", 60.0)];
        let (name, unit) = units.into_iter().find(|(name, _)| after.starts_with(name))?;
        let number = number.trim().parse::<f64>().ok();
        sum += number.filter(|number| *number >= 0.0 && unit < larger_unit)? * unit;
        (rest, larger_unit) = (&after[name.len()..], unit);
    }
    Some(sum)
}

/// The option `lost_writes=accept`: the user prefers two holders after a loss to a pause or a refusal.
pub(super) fn accepts_lost_writes(url: &StoreUrl) -> Result<bool, BadUrl> {
    match url.option("lost_writes") {
        None => Ok(false),
        Some("accept") => Ok(true),
        Some(other) => Err(BadUrl::Part {
            part: "the option `lost_writes`",
            why: format!("can only be `accept`, not `{other}`"),
        }),
    }
}

/// Certificates for TLS, as PEM.
#[derive(Clone, Debug, Default)]
pub(super) struct Tls {
    /// The certificate authority; `None`: those of the system.
    pub(super) authority: Option<Vec<u8>>,
    /// The client certificate and its key.
    pub(super) identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// The options `tls=on`, `ca=FILE`, `cert=FILE` and `key=FILE`. Each file turns TLS on.
pub(super) fn tls(url: &StoreUrl) -> Result<Option<Tls>, BadUrl> {
    let is_enabled = match url.option("tls") {
        None => ["ca", "cert", "key"].iter().any(|option| url.option(option).is_some()),
        Some("on") => true,
        Some("off") => return Ok(None),
        Some(other) => {
            let why = format!("must be `on` or `off`, not `{other}`");
            return Err(BadUrl::Part { part: "the option `tls`", why });
        }
    };
    is_enabled.then(|| certificates(url)).transpose()
}

/// The files of the options `ca`, `cert` and `key`.
pub(super) fn certificates(url: &StoreUrl) -> Result<Tls, BadUrl> {
    let authority = file(url, "ca", "the option `ca`")?;
    let certificate = file(url, "cert", "the option `cert`")?;
    let key = file(url, "key", "the option `key`")?;
    let identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => {
            let why = "must be used together".into();
            return Err(BadUrl::Part { part: "the options `cert` and `key`", why });
        }
    };
    Ok(Tls { authority, identity })
}

/// The content of the file that an option names.
pub(super) fn file(
    url: &StoreUrl,
    option: &str,
    part: &'static str,
) -> Result<Option<Vec<u8>>, BadUrl> {
    let Some(path) = url.option(option) else { return Ok(None) };
    let cannot = |error: io::Error| {
        let shown = if matches!(option, "ca" | "cert") { shown_path } else { shown_file };
        let path = shown(Path::new(path));
        let why = format!("names the file `{}`, which cannot be read: {error}", path.display());
        BadUrl::Part { part, why }
    };
    std::fs::read(path).map(Some).map_err(cannot)
}

/// 75 % to 125 % of a duration, so that many clients do not retry at the same time.
pub(super) fn jittered(span: Duration) -> Duration {
    let mut random = [0];
    // Without random numbers all clients retry together, which is slower but correct.
    let _ = getrandom::fill(&mut random);
    span.mul_f64(0.75 + f64::from(random[0]) / 512.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_duration() {
        let url = |text: &str| text.parse::<StoreUrl>().unwrap();
        assert_eq!(timeout(&url("memory:")).unwrap(), TIMEOUT);
        assert_eq!(timeout(&url("memory:?timeout=0.5")).unwrap(), Duration::from_millis(500));
        for (text, millis) in [("50ms", 50), ("2.5s", 2_500), ("2m05s", 125_000)] {
            let url = url(&format!("memory:?timeout={text}"));
            assert_eq!(timeout(&url).unwrap(), Duration::from_millis(millis));
        }
        for wrong in ["0", "-1", "soon", "NaN", "1e9", "1m30", "1s1m", "11m"] {
            let url = url(&format!("memory:?timeout={wrong}"));
            assert!(timeout(&url).unwrap_err().to_string().contains(wrong));
        }
    }

    #[test]
    fn a_certificate_requires_its_key() {
        let url = |text: &str| text.parse::<StoreUrl>().unwrap();
        assert!(tls(&url("memory:")).unwrap().is_none());
        assert!(tls(&url("memory:?tls=on")).unwrap().is_some());
        let missing = tls(&url("memory:?ca=/nowhere/ca.pem")).unwrap_err().to_string();
        assert!(missing.contains("/nowhere/ca.pem"), "{missing}");
        let alone = tls(&url("memory:?cert=/dev/null")).unwrap_err().to_string();
        assert!(alone.contains("together"), "{alone}");
    }

    #[test]
    fn jitter_is_at_most_a_quarter() {
        for _ in 0..100 {
            let span = jittered(Duration::from_secs(4));
            assert!((Duration::from_secs(3)..=Duration::from_secs(5)).contains(&span));
        }
    }
}
