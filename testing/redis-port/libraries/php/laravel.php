<?php
// Laravel's cache locks.

require 'driver.php';
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

function connect(): RedisManager
{
    if (MASTER) {
        return new RedisManager(null, 'predis', ['locks' => [...SENTINELS, 'options' => SENTINEL_OPTIONS]]);
    }
    [$host, $port] = explode(':', ADDRESSES[0]);
    return new RedisManager(null, 'phpredis', ['locks' => ['host' => $host, 'port' => $port, 'password' => PASSWORD]]);
}

final class Driver
{
    private $held;

    public function __construct(private RedisStore $cache)
    {
    }

    public function acquire(string $milliseconds, string $name): string
    {
        $lock = $this->cache->lock($name, intdiv((int) $milliseconds, 1000));
        if (!$lock->get()) {
            return 'held';
        }
        $this->held = $lock;
        return 'granted';
    }

    public function release(): string
    {
        return $this->held->release() ? 'released' : 'lost';
    }

    public function example(): string
    {
        $lock = $this->cache->lock('example', 10);
        if (!$lock->get()) {
            return 'held';
        }
        work();
        return $lock->release() ? 'done' : 'lost';
    }
}

serve(new Driver((new RedisStore(connect()))->setLockConnection('locks')));
