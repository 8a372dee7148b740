//! Opening a log in this process.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_core::FormatVersion;
use tenure_log::{Log, OpenError, Options};
use tenure_service::Service;
use tenure_store::PathResolver;
use tenure_store::redaction::without_passwords;

use super::Embedded;
use crate::error::ConnectError;

impl Embedded {
    /// Opens a log in a directory, or one in memory.
    pub(crate) fn log(
        directory: Option<PathBuf>,
    ) -> BoxFuture<'static, Result<Self, ConnectError>> {
        Box::pin(async move {
            let options = match directory {
                Some(path) => options_for(full_path(&path)?),
                None => Options::memory(),
            };
            let log = Log::open(options).await.map_err(not_opened)?;
            Ok(Embedded::over(Service::in_process(Arc::new(log))))
        })
    }
}

/// Only a server raises existing data to a version that the last release cannot open.
fn options_for(directory: PathBuf) -> Options {
    let format_version = tenure_log::has_log(&directory).then_some(FormatVersion::OLDEST_WRITTEN);
    Options { format_version, ..Options::disk(directory) }
}

fn full_path(written: &Path) -> Result<PathBuf, ConnectError> {
    let mut resolver = PathResolver::of_process();
    let path = resolver.data(written, tenure_log::has_log);
    resolver.log_warnings();
    path.map_err(|why| ConnectError::System(why.to_string()))
}

fn not_opened(error: OpenError) -> ConnectError {
    let said = without_passwords(&error.to_string());
    match error {
        OpenError::InUse { .. } => ConnectError::InUse(said),
        OpenError::Damaged { .. }
        | OpenError::Foreign { .. }
        | OpenError::Cluster { .. }
        | OpenError::NewerFormat { .. }
        | OpenError::UnfinishedRestore { .. } => ConnectError::Damaged(said),
        OpenError::Io { .. } => ConnectError::System(said),
    }
}
