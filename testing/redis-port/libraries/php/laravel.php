<?php
// Laravel's cache locks: with PhpRedis for one address, and with Predis for Sentinels.

// Predis 1.1 is older than the PHP of Debian.
error_reporting(E_ALL & ~E_DEPRECATED);

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require 'Predis/autoload.php';

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

function connect(): RedisManager
{
    $addresses = explode(',', getenv('REDIS_ADDRESSES'));
    $password = getenv('REDIS_PASSWORD');
    if ($master = getenv('REDIS_MASTER')) {
        $sentinels = array_map(fn (string $address): string => "tcp://$address", $addresses);
        $options = ['replication' => 'sentinel', 'service' => $master, 'parameters' => ['password' => $password]];
        return new RedisManager(null, 'predis', ['locks' => [...$sentinels, 'options' => $options]]);
    }
    [$host, $port] = explode(':', $addresses[0]);
    return new RedisManager(null, 'phpredis', ['locks' => ['host' => $host, 'port' => $port, 'password' => $password]]);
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
        echo "working\n";
        fgets(STDIN);
        return $lock->release() ? 'done' : 'lost';
    }
}

$driver = new Driver((new RedisStore(connect()))->setLockConnection('locks'));
while ($line = fgets(STDIN)) {
    $words = explode(' ', trim($line));
    try {
        echo $driver->{$words[0]}(...array_slice($words, 1)), "\n";
    } catch (Exception $error) {
        echo "error {$error->getMessage()}\n";
    }
}
