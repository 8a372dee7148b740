//! The API key that the system service creates at its first start. Only root and the service can read it.

use std::io::ErrorKind;
use std::path::Path;

use tenure::config::{self, ApiKey, Settings, Surroundings};

/// The data directory that the packages configure.
const DATA: &str = "/var/lib/tenure";

/// The key, for a client that has no credentials. It is sent to the default address only, because any user can listen
/// on another port.
pub(crate) fn find(settings: &Settings) -> Option<ApiKey> {
    let has_credentials = settings.api_key.is_some() || settings.cert.is_some();
    if has_credentials || settings.url.as_deref() != Some(config::DEFAULT_URL) {
        return None;
    }
    let around = Surroundings { data: DATA.into(), ..Surroundings::of_process() };
    config::discover(settings.clone(), &around).ok()?.api_key
}

/// The end of the advice about a rejected key. Empty, unless there is a service whose key this user cannot read.
pub(crate) fn hint() -> &'static str {
    match std::fs::metadata(Path::new(DATA).join(config::KEY_FILE)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            "; for the service on this machine use sudo, or create a key: sudo tenure keys add NAME --role lock"
        }
        _ => "",
    }
}
