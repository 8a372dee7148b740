//! Encodes a list of commands, as in `#[serde(with = "stored::commands")]`, and a [`Batch`].

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::command::{Decoded, Encoded};
use crate::command::{Batch, Command};
use crate::time::{Time, WallTime};

/// Writes each command in the lowest format version that stores all of it.
pub fn serialize<S: Serializer>(commands: &[Command], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(commands.iter().map(Encoded))
}

/// Reads commands of any format version.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Command>, D::Error> {
    Ok(Vec::deserialize(from)?.into_iter().map(|Decoded(command)| command).collect())
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Batch")]
struct StoredBatch {
    now: Time,
    wall: WallTime,
    #[serde(with = "self")]
    commands: Vec<Command>,
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        StoredBatch::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        StoredBatch::deserialize(from)
    }
}
