//go:build redis

package main

import (
	"math"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// connectionsMax replaces the default of ten for each processor, for which the workers would wait.
const connectionsMax = 80

func connect(url string) client {
	options := must(redis.ParseURL(url))
	options.PoolSize = connectionsMax
	locks := redsync.New(goredis.NewPool(redis.NewClient(options)))
	return func(int) locker {
		return func(name string, work func()) {
			mutex := locks.NewMutex(name, redsync.WithTries(math.MaxInt))
			check(mutex.Lock())
			work()
			must(mutex.Unlock())
		}
	}
}
