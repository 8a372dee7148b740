package main

import (
	"context"
	"errors"
	"time"

	"drivers/driver"

	"github.com/bsm/redislock"
)

type library struct {
	locks *redislock.Client
	held  *redislock.Lock
}

func main() {
	driver.Serve(&library{locks: redislock.New(driver.Connect())})
}

func (l *library) Acquire(ttl time.Duration, names []string) (bool, error) {
	lock, err := l.locks.ObtainMulti(context.Background(), names, ttl, nil)
	if err == nil {
		l.held = lock
	}
	return outcome(err)
}

func (l *library) Extend(ttl time.Duration) (bool, error) {
	return outcome(l.held.Refresh(context.Background(), ttl, nil))
}

func (l *library) Release() (bool, error) {
	return outcome(l.held.Release(context.Background()))
}

func (l *library) Example() (bool, error) {
	// The TTL of the documentation's second example. The first has 100 ms, which an election outlasts.
	const ttl = 30 * time.Second
	ctx := context.Background()
	lock, err := l.locks.Obtain(ctx, "example", ttl, nil)
	if err != nil {
		return false, err
	}
	driver.Work()
	if left, err := lock.TTL(ctx); left == 0 {
		return false, err
	}
	if err := lock.Refresh(ctx, ttl, nil); err != nil {
		return false, err
	}
	return outcome(lock.Release(ctx))
}

func outcome(err error) (bool, error) {
	if errors.Is(err, redislock.ErrNotObtained) || errors.Is(err, redislock.ErrLockNotHeld) {
		return false, nil
	}
	return err == nil, err
}
