<?php

require 'driver.php';
require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

function createFactory(): LockFactory
{
    if (MASTER) {
        return new LockFactory(new RedisStore(new Predis\Client(SENTINELS, SENTINEL_OPTIONS)));
    }
    $client = new Redis();
    $client->connect(...explode(':', ADDRESSES[0]));
    $client->auth(PASSWORD);
    return new LockFactory(new RedisStore($client));
}
