//! `sudo`, or a wrong `HOME`, hides a login. The server on this machine must not take its place, because its locks
//! exclude no client of the login's server.

use std::path::{Path, PathBuf};

use nix::unistd::{User, geteuid};

use super::{ClientFile, ConfigError, DEFAULT_URL, shown, wrong};

/// An error if none of these files names a server, but a hidden login names another one than the default.
pub(super) fn reject_fallback(files: &[PathBuf]) -> Result<(), ConfigError> {
    for file in files {
        if ClientFile::read(file)?.is_some_and(|file| file.url.is_some()) {
            return Ok(());
        }
    }
    let caller = std::env::var("SUDO_USER").ok().and_then(|name| User::from_name(&name).ok()?);
    for user in User::from_uid(geteuid()).ok().flatten().into_iter().chain(caller) {
        let file = user.dir.join(".config/tenure/client.toml");
        if let Some(url) = url_in(&file).filter(|url| !is_default(url)) {
            let why = format!(
                "{} has logged in to {}, but this process does not use that login, because of sudo or its HOME: log \
                 in for this process, or choose the server with TENURE_URL or --url ({DEFAULT_URL} for this machine)",
                user.name,
                shown(&url)
            );
            return Err(wrong(&file, &why));
        }
    }
    Ok(())
}

/// With a prefix, a name would mean another lock.
fn is_default(url: &str) -> bool {
    let url = url.trim().trim_end_matches('/').to_ascii_lowercase();
    url.replace("//localhost:", "//127.0.0.1:") == DEFAULT_URL
}

/// A file that this process cannot read is no proof of a login.
fn url_in(file: &Path) -> Option<String> {
    ClientFile::read(file).ok()??.url
}
