//! Redis through the client library that our driver uses: a script writes a hash on the condition of its revision.

use bytes::Bytes;
use redis::aio::MultiplexedConnection;
use redis::{Client, Cmd, cmd};
use tenure_bench::BenchError;
use tenure_bench::contender::Contender;
use tenure_bench::process::Process;
use tenure_store::StoreUrl;

use super::writes::{Record, Writes, failed};

const WRITE: &str = "
if (redis.call('HGET', KEYS[1], 'revision') or '0') ~= ARGV[1] then return 0 end
redis.call('HSET', KEYS[1], 'revision', ARGV[2], 'value', ARGV[3])
return 1";

/// A Redis whose records are hashes.
pub(super) struct RedisWrites {
    pub(super) url: StoreUrl,
    pub(super) value: Bytes,
}

pub(super) struct Hash {
    connection: MultiplexedConnection,
    script: String,
    key: String,
    value: Vec<u8>,
    revision: u64,
}

impl Contender for RedisWrites {
    type Client = Writes<Hash>;

    async fn client(&self, lock: &str) -> Result<Self::Client, BenchError> {
        let address = self.url.addresses(6379).into_iter().next();
        let address = address.ok_or_else(|| failed("the URL names no host"))?;
        let client = Client::open(format!("redis://{address}")).map_err(failed)?;
        let mut connection = client.get_multiplexed_async_connection().await.map_err(failed)?;
        let (key, value) = (format!("native/{lock}"), self.value.to_vec());
        let load = cmd("SCRIPT").arg("LOAD").arg(WRITE).to_owned();
        let script: String = load.query_async(&mut connection).await.map_err(failed)?;
        let forget: Cmd = cmd("DEL").arg(&key).to_owned();
        forget.query_async::<u64>(&mut connection).await.map_err(failed)?;
        Ok(Writes(Hash { connection, script, key, value, revision: 0 }))
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Record for Hash {
    async fn write(&mut self) -> Result<(), BenchError> {
        let mut write = cmd("EVALSHA");
        write.arg(&self.script).arg(1).arg(&self.key);
        write.arg(self.revision).arg(self.revision + 1).arg(&self.value);
        let written: u64 = write.query_async(&mut self.connection).await.map_err(failed)?;
        if written != 1 {
            return Err(failed("something else was there"));
        }
        self.revision += 1;
        Ok(())
    }
}
