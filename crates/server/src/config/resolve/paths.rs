//! Full paths for the settings in effect, by the rules of [`PathResolver`].

use std::path::{Path, PathBuf};

use tenure_store::{PathResolver, state_directory};

use crate::config::error::{ConfigError, value};
use crate::config::{ApiKey, Overrides, StoreText, file};

/// The default data directory up to 0.7.0.
const EARLIER_DATA: &str = "./tenure-data";

/// Replaces the paths in flags and file, and returns warnings. A setting that is overridden causes none.
pub(super) fn resolve(
    flags: &mut Overrides,
    file: &mut file::File,
    path: Option<&Path>,
) -> Result<Vec<String>, ConfigError> {
    let mut here = PathResolver::of_process();
    let mut beside = path.map_or_else(PathResolver::of_process, PathResolver::beside);
    backend(flags, &mut file.backend, &mut here, &mut beside)?;
    for (flag, setting) in [
        (flags.tls_cert.as_mut(), &mut file.tls.cert),
        (flags.tls_key.as_mut(), &mut file.tls.key),
        (flags.client_ca.as_mut(), &mut file.tls.client_ca),
        (file_of(&mut flags.peer_secret), &mut file.cluster.peer_secret_file),
        (flags.accepted_peer_secret_file.as_mut(), &mut file.cluster.accepted_peer_secret_file),
        (file_of(&mut flags.api_key), &mut None),
    ] {
        match (flag, setting) {
            (Some(path), _) => *path = here.full(path),
            (None, Some(path)) => *path = beside.full(path),
            (None, None) => {}
        }
    }
    // The path of a socket has about 100 bytes at most, so that of a flag stays relative.
    for address in flags.listen.iter_mut().flatten().chain(&mut flags.admin_listen) {
        socket(address, |path| here.with_home(path));
    }
    for address in file.server.listen.iter_mut().flatten().chain(&mut file.server.admin_listen) {
        socket(address, |path| beside.full(path));
    }
    Ok([here.into_warnings(), beside.into_warnings()].concat())
}

/// Whether the data directory, as it is written, starts at the working directory.
pub(super) fn is_data_relative(flags: &Overrides) -> bool {
    let data = flags.data.as_ref().or(flags.default_data.as_ref());
    data.is_some_and(|data| data.is_relative() && !data.starts_with("~"))
}

fn default_data() -> Result<PathBuf, ConfigError> {
    let why = if Path::new(EARLIER_DATA).exists() {
        format!(
            "is not set, but {EARLIER_DATA} exists, and the default directory does not have its locks: set \
             --data or TENURE_DATA to its full path"
        )
    } else if let Some(state) = state_directory() {
        return Ok(state.join("tenure"));
    } else {
        "is not set, and this account has no home directory: set --data or TENURE_DATA".to_owned()
    };
    Err(value("data", why))
}

/// Whether a server has used this directory. One that keeps its locks in memory leaves only its key there.
fn has_data(directory: &Path) -> bool {
    tenure_log::has_log(directory) || directory.join("api-key").exists()
}

fn backend(
    flags: &mut Overrides,
    file: &mut file::BackendSection,
    here: &mut PathResolver,
    beside: &mut PathResolver,
) -> Result<(), ConfigError> {
    let store = match (&mut flags.store, &mut file.store) {
        _ if flags.data.is_some() => None,
        (Some(StoreText(url)), _) => Some((url, &mut *here)),
        (None, Some(url)) if !url.is_empty() => Some((url, &mut *beside)),
        (None, _) => None,
    };
    if let Some((url, resolver)) = store {
        *url = resolver.url(url).map_err(|why| value("store", why.to_string()))?;
        return Ok(());
    }
    let (what, data, resolver) = match (&mut flags.data, &mut flags.default_data, &mut file.data) {
        (Some(data), ..) | (None, Some(data), _) => ("data", data, here),
        (None, None, Some(data)) => ("backend.data", data, beside),
        (None, unset, None) => ("data", unset.insert(default_data()?), here),
    };
    let is_url = data.to_string_lossy().contains("://");
    let advice = if is_url { " (for a database, use --store or backend.store)" } else { "" };
    *data = resolver.data(data, has_data).map_err(|why| value(what, format!("{why}{advice}")))?;
    Ok(())
}

fn file_of(secret: &mut Option<ApiKey>) -> Option<&mut PathBuf> {
    match secret {
        Some(ApiKey::File(path)) => Some(path),
        Some(ApiKey::Given(_)) | None => None,
    }
}

fn socket(address: &mut String, resolve: impl Fn(&Path) -> PathBuf) {
    if let Some(path) = address.strip_prefix("unix:") {
        *address = format!("unix:{}", resolve(Path::new(path)).display());
    }
}
