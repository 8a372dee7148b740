<?php
// The settings and commands of the drivers: with PhpRedis for one address, and with Predis for Sentinels.

// Predis 1.1 is older than the PHP of Debian.
error_reporting(E_ALL & ~E_DEPRECATED);

require_once 'Predis/autoload.php';

define('ADDRESSES', explode(',', getenv('REDIS_ADDRESSES')));
define('MASTER', getenv('REDIS_MASTER'));
define('PASSWORD', getenv('REDIS_PASSWORD'));
define('TIMEOUT', getenv('REDIS_DETECTS_SILENCE') ? ['read_write_timeout' => 2] : []);
define('SENTINELS', array_map(fn (string $address): string => "tcp://$address?" . http_build_query(TIMEOUT), ADDRESSES));
const SENTINEL_OPTIONS = ['replication' => 'sentinel', 'service' => MASTER, 'parameters' => ['password' => PASSWORD, ...TIMEOUT]];

function work(): void
{
    echo "working\n";
    fgets(STDIN);
}

function serve(object $driver): void
{
    while ($line = fgets(STDIN)) {
        $words = explode(' ', trim($line));
        try {
            echo $driver->{$words[0]}(...array_slice($words, 1)), "\n";
        } catch (Exception $error) {
            echo 'error ', $error::class, " {$error->getMessage()} {$error->getPrevious()?->getMessage()}\n";
        }
    }
}
