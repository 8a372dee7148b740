package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"tenure.invalid/tenure"
)

const (
	idleWaiters    = 1000
	busyCallers    = 4
	turnsPerCaller = 250
)

// reportBusyLock prints the grants per second of a contended lock, alone and beside waiters for other locks.
func reportBusyLock() {
	var alone, beside []float64
	for range rounds {
		alone, beside = append(alone, measureBusyLock(0)), append(beside, measureBusyLock(idleWaiters))
	}
	fmt.Fprintf(os.Stderr, "Go: a busy lock has %.0f grants/s alone, and %.0f beside %d idle waiters\n",
		median(alone), median(beside), idleWaiters)
}

func measureBusyLock(waiters int) float64 {
	locks, err := tenure.New()
	check(err)
	defer locks.Close()
	var idle, busy sync.WaitGroup
	defer idle.Wait()
	for i := range waiters {
		name := fmt.Sprint(lockName, "/idle/", i)
		blocker, err := locks.Lock(context.Background(), name)
		check(err)
		defer blocker.Unlock()
		idle.Go(func() { check(tenureCycle(locks, name)(context.Background())) })
	}
	start := time.Now()
	for range busyCallers {
		busy.Go(func() {
			for range turnsPerCaller {
				check(tenureCycle(locks, lockName)(context.Background()))
			}
		})
	}
	busy.Wait()
	return busyCallers * turnsPerCaller / time.Since(start).Seconds()
}
