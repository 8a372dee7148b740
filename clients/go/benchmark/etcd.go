//go:build etcd

package main

import (
	"context"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// connect keeps a session for each worker, because the users of one session do not exclude each other.
func connect(url string) client {
	connection, sessions := must(etcd.NewFromURL(url)), map[int]*concurrency.Session{}
	return func(worker int) locker {
		if sessions[worker] == nil {
			sessions[worker] = must(concurrency.NewSession(connection))
		}
		return func(name string, work func()) {
			mutex := concurrency.NewMutex(sessions[worker], name)
			check(mutex.Lock(context.Background()))
			work()
			check(mutex.Unlock(context.Background()))
		}
	}
}
