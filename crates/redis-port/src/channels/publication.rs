//! One message to a channel.

use std::sync::Arc;

use bytes::Bytes;
use tenure_core::{LockName, Role};
use tenure_service::Identity;

use crate::error::{Error, shown};

/// Channel and message together. Each of them can contain a key.
const BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Publication {
    pub(crate) channel: Bytes,
    pub(crate) message: Bytes,
    /// The name that the API keys of the publisher and of each receiver must cover. Libraries choose their channels, so
    /// those seldom begin with the prefix of their locks.
    pub(super) subject: Arc<str>,
}

/// Whether only Sentinels publish to a channel. Clients send their passwords to the address in such a message.
pub(crate) fn is_sentinel_channel(channel: &[u8]) -> bool {
    // Lettuce also subscribes to three names without a sign.
    matches!(channel.first(), Some(b'+' | b'-'))
        || matches!(channel, b"failover-end" | b"failover-end-for-timeout" | b"fix-slave-config")
}

impl Publication {
    /// `about` is the first lock of the script or transaction that publishes.
    pub(crate) fn new(
        channel: &[u8],
        message: &[u8],
        about: Option<&LockName>,
        identity: &Identity,
    ) -> Result<Self, Error> {
        identity.require(Role::Lock).map_err(Error::forbidden)?;
        if channel.len() + message.len() > BYTES_MAX {
            return Err(Error::limit(format_args!(
                "a message and its channel name together must have at most {} KiB",
                BYTES_MAX >> 10
            ))
            .generic());
        }
        if is_sentinel_channel(channel) {
            return Err(Error::forbidden(
                "this channel is reserved for Sentinels; publish to another one",
            ));
        }
        // Prefixes are text, so only the valid beginning of a channel can match one.
        let as_text = || channel.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let subject = about.map_or_else(as_text, LockName::as_str);
        if !identity.covers(subject) {
            let subject = shown(subject.as_bytes());
            return Err(Error::forbidden(format_args!(
                "no prefix of the API key covers '{subject}'; use a name that begins \
                 with one of its prefixes, or another API key"
            )));
        }
        let (channel, message) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(message));
        Ok(Publication { channel, message, subject: subject.into() })
    }

    pub(super) fn is_visible_to(&self, identity: &Identity) -> bool {
        identity.covers(&self.subject)
    }

    pub(super) fn into_fields(self) -> [Bytes; 3] {
        [self.channel, self.message, Bytes::copy_from_slice(self.subject.as_bytes())]
    }

    pub(super) fn all_in(fields: &[Bytes]) -> impl Iterator<Item = Self> {
        fields.as_chunks().0.iter().filter_map(|[channel, message, subject]| {
            let subject = str::from_utf8(subject).ok()?.into();
            Some(Publication { channel: channel.clone(), message: message.clone(), subject })
        })
    }
}
