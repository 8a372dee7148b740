package main

import (
	"errors"
	"time"

	"drivers/driver"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
)

type library struct {
	locks *redsync.Redsync
	held  *redsync.Mutex
}

func main() {
	driver.Serve(&library{locks: redsync.New(goredis.NewPool(driver.Connect()))})
}

func (l *library) Acquire(ttl time.Duration, names []string) (bool, error) {
	// By default an attempt may take a twentieth of the TTL, which is too little for a short TTL on a busy machine.
	mutex := l.locks.NewMutex(names[0], redsync.WithExpiry(ttl), redsync.WithTimeoutFactor(30))
	if err := mutex.TryLock(); err != nil {
		return false, failure(err)
	}
	l.held = mutex
	return true, nil
}

func (l *library) Extend(ttl time.Duration) (bool, error) {
	ok, err := l.locks.NewMutex(l.held.Name(), redsync.WithValue(l.held.Value()), redsync.WithExpiry(ttl)).Extend()
	return ok, failure(err)
}

func (l *library) Release() (bool, error) {
	ok, err := l.held.Unlock()
	return ok, failure(err)
}

func (l *library) Example() (bool, error) {
	mutex := l.locks.NewMutex("example")
	if err := mutex.Lock(); err != nil {
		return false, err
	}
	driver.Work()
	if ok, err := mutex.Extend(); !ok {
		return false, err
	}
	return mutex.Unlock()
}

// failure returns nil for the errors that only mean "held" or "lost".
func failure(err error) error {
	var taken *redsync.ErrTaken
	if errors.As(err, &taken) || errors.Is(err, redsync.ErrFailed) || errors.Is(err, redsync.ErrLockAlreadyExpired) {
		return nil
	}
	return err
}
