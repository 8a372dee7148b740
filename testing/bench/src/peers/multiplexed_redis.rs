//! Redis, used by one program with the `redis` crate: its tasks share one connection.

use redis::aio::MultiplexedConnection;
use redis::{Cmd, Value, cmd};

use super::redis::{RELEASE, Redis, TTL_MILLIS};
use crate::BenchError;
use crate::contender::{Client, Contender};
use crate::library::failed;
use crate::process::Process;

/// A program that is connected to Redis.
pub(crate) struct MultiplexedRedis {
    connection: MultiplexedConnection,
    /// The hash of the script that releases a lock.
    script: String,
    process: Process,
}

impl MultiplexedRedis {
    pub(crate) async fn connect(server: &Redis) -> Result<Self, BenchError> {
        let connect = async {
            let login = server.password.map_or(String::new(), |password| format!(":{password}@"));
            let client = redis::Client::open(format!("redis://{login}{}", server.address))?;
            // By default, a sync of half a second fails a request.
            let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
            let mut connection =
                client.get_multiplexed_async_connection_with_config(&config).await?;
            let script =
                cmd("SCRIPT").arg("LOAD").arg(RELEASE).query_async(&mut connection).await?;
            redis::RedisResult::Ok(MultiplexedRedis { connection, script, process: server.process })
        };
        connect.await.map_err(|error| failed("redis: connecting", &error))
    }
}

impl Contender for MultiplexedRedis {
    type Client = RedisTask;

    async fn client(&self, lock: &str) -> Result<RedisTask, BenchError> {
        let secret = format!("{lock:-<32}");
        let (mut acquire, mut release) = (cmd("SET"), cmd("EVALSHA"));
        acquire.arg(&[lock, &secret, "NX", "PX", TTL_MILLIS]);
        release.arg(&[&self.script, "1", lock, &secret]);
        Ok(RedisTask { connection: self.connection.clone(), acquire, release })
    }

    fn process(&self) -> Option<Process> {
        Some(self.process)
    }
}

/// A task of the program, with the two commands for its own lock.
pub(crate) struct RedisTask {
    connection: MultiplexedConnection,
    acquire: Cmd,
    release: Cmd,
}

impl Client for RedisTask {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        expect("redis: SET", self.acquire.query_async(&mut self.connection).await, &Value::Okay)
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(BenchError::answer("redis: waiting", "it has no queue"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let response = self.release.query_async(&mut self.connection).await;
        expect("redis: EVALSHA", response, &Value::Int(1))
    }
}

fn expect(
    doing: &str,
    response: redis::RedisResult<Value>,
    expected: &Value,
) -> Result<(), BenchError> {
    match response.map_err(|error| failed(doing, &error))? {
        value if value == *expected => Ok(()),
        value => Err(BenchError::answer(doing, format!("{value:?}"))),
    }
}
