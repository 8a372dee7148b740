<?php
// The exclusive locks of Symfony.

require 'symfony_factory.php';

use Symfony\Component\Lock\Exception\LockAcquiringException;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Exception\LockExpiredException;
use Symfony\Component\Lock\LockFactory;

final class Driver
{
    private $held;

    public function __construct(private LockFactory $factory)
    {
    }

    public function acquire(string $milliseconds, string $name): string
    {
        $lock = $this->factory->createLock($name, $milliseconds / 1000, autoRelease: false);
        try {
            if (!$lock->acquire()) {
                return 'held';
            }
        } catch (LockAcquiringException $error) {
            // The acquire has taken longer than the TTL.
            $cause = $error->getPrevious()?->getPrevious() ?? $error->getPrevious();
            return $cause instanceof LockExpiredException ? 'held' : throw $error;
        }
        $this->held = $lock;
        return 'granted';
    }

    public function extend(string $milliseconds): string
    {
        try {
            $this->held->refresh($milliseconds / 1000);
            return 'extended';
        } catch (LockConflictedException) {
            return 'lost';
        }
    }

    public function release(): string
    {
        $this->held->release();
        return 'released';
    }

    public function example(): string
    {
        $lock = $this->factory->createLock('example', 30);
        $lock->acquire(true);
        work();
        $lock->refresh();
        $lock->release();
        return 'done';
    }
}

serve(new Driver(createFactory()));
