//! Redis, used with the crate `redis` as its manual says: `SET name secret NX PX ttl`, and a script that deletes the key
//! only if it still contains the secret.

use std::net::SocketAddr;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult, Script, Value, cmd};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;

use crate::library::failed;

const RELEASE: &str = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
const ACQUIRE_TWO: &str = "if redis.call('exists',KEYS[1],KEYS[2]) > 0 then return 0 end \
    for _, key in ipairs(KEYS) do redis.call('set',key,ARGV[1],'px',ARGV[2]) end return 2";
const RELEASE_TWO: &str = "local n = 0 for _, key in ipairs(KEYS) do \
    if redis.call('get',key) == ARGV[1] then n = n + redis.call('del',key) end end return n";
const TTL_MILLIS: u32 = 30_000;
/// With the crate's default, a sync of half a second would fail a request.
const RESPONSE_MAX: Duration = Duration::from_secs(60);

/// A running Redis, or the Redis port of our server. Each client has its own connection.
#[derive(Debug)]
pub(crate) struct Redis {
    pub(crate) address: SocketAddr,
    pub(crate) password: Option<&'static str>,
    pub(crate) process: Process,
}

impl Contender for Redis {
    type Client = RedisTask;

    async fn client(&self, lock: &str) -> Result<RedisTask, BenchError> {
        MultiplexedRedis::connect(self).await?.client(lock).await
    }

    fn process(&self) -> Option<Process> {
        Some(self.process)
    }
}

/// One connection, which all its clients share.
pub(crate) struct MultiplexedRedis {
    connection: MultiplexedConnection,
    process: Process,
}

impl MultiplexedRedis {
    pub(crate) async fn connect(server: &Redis) -> Result<Self, BenchError> {
        let connect = async {
            let login = server.password.map_or(String::new(), |password| format!(":{password}@"));
            let client = redis::Client::open(format!("redis://{login}{}", server.address))?;
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(RESPONSE_MAX))
                .set_response_timeout(Some(RESPONSE_MAX));
            client.get_multiplexed_async_connection_with_config(&config).await
        };
        let connection = connect.await.map_err(|error| failed("redis: connecting", &error))?;
        Ok(MultiplexedRedis { connection, process: server.process })
    }
}

impl Contender for MultiplexedRedis {
    type Client = RedisTask;

    async fn client(&self, lock: &str) -> Result<RedisTask, BenchError> {
        Ok(RedisTask {
            connection: self.connection.clone(),
            release: Script::new(RELEASE),
            lock: lock.to_owned(),
            number: getrandom::u64().expect("the system has random numbers").into(),
            secret: String::new(),
        })
    }

    fn process(&self) -> Option<Process> {
        Some(self.process)
    }
}

/// A task with its own lock.
pub(crate) struct RedisTask {
    connection: MultiplexedConnection,
    release: Script,
    lock: String,
    /// Gives each acquire a new secret, as lock libraries do.
    number: u128,
    secret: String,
}

impl Client for RedisTask {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.number += 1;
        self.secret = format!("{:032x}", self.number);
        let mut set = cmd("SET");
        set.arg(&self.lock).arg(&self.secret).arg("NX").arg("PX").arg(TTL_MILLIS);
        expect("redis: SET", set.query_async(&mut self.connection).await, &Value::Okay)
    }

    /// Redis has no queue: its users poll, which says nothing about a hand-over.
    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(BenchError::answer("redis: waiting", "it has no queue"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let mut release = self.release.key(&self.lock);
        let response = release.arg(&self.secret).invoke_async(&mut self.connection).await;
        expect("redis: EVALSHA", response, &Value::Int(1))
    }
}

/// A server whose clients take two keys with one script, as those of node-redlock can.
pub(crate) struct TwoKeys(pub(crate) Redis);

pub(crate) struct TwoKeysTask {
    task: RedisTask,
    /// They acquire and release.
    scripts: [Script; 2],
}

impl Contender for TwoKeys {
    type Client = TwoKeysTask;

    async fn client(&self, lock: &str) -> Result<TwoKeysTask, BenchError> {
        Ok(TwoKeysTask {
            task: self.0.client(lock).await?,
            scripts: [ACQUIRE_TWO, RELEASE_TWO].map(Script::new),
        })
    }

    fn process(&self) -> Option<Process> {
        self.0.process()
    }
}

impl Client for TwoKeysTask {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.task.number += 1;
        self.task.run_on_two_keys(&self.scripts[0]).await
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        self.task.acquire_in_turn().await
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        self.task.run_on_two_keys(&self.scripts[1]).await
    }
}

impl RedisTask {
    async fn run_on_two_keys(&mut self, script: &Script) -> Result<(), BenchError> {
        let mut call = script.key(&self.lock);
        call.key(format!("{}/2", self.lock)).arg(self.number.to_string()).arg(TTL_MILLIS);
        expect("redis: EVALSHA", call.invoke_async(&mut self.connection).await, &Value::Int(2))
    }
}

fn expect(doing: &str, response: RedisResult<Value>, expected: &Value) -> Result<(), BenchError> {
    match response.map_err(|error| failed(doing, &error))? {
        value if value == *expected => Ok(()),
        value => Err(BenchError::answer(doing, format!("{value:?}"))),
    }
}
