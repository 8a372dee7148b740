//go:build tenure

package main

import (
	"context"

	"tenure.invalid/tenure"
)

func connect(url string) client {
	locks := must(tenure.New(tenure.WithURL(url)))
	return func(int) locker {
		return func(name string, work func()) {
			grant := must(locks.Lock(context.Background(), name))
			work()
			check(grant.Unlock())
		}
	}
}
