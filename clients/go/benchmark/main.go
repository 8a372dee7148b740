// Benchmark compares the processor time of one acquire and release with that of redsync, and prints a table row.
// On standard error it prints the speed of a busy lock.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"tenure.invalid/tenure"
)

const (
	rounds         = 5
	cyclesPerRound = 3000
	lockName       = "bench/go"
)

// A cycle acquires and releases a lock.
type cycle func(context.Context) error

func main() {
	locks, err := tenure.New()
	check(err)
	defer locks.Close()
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	check(err)
	own, peer := tenureCycle(locks, lockName), redsyncCycle(redsync.New(goredis.NewPool(redis.NewClient(options))))

	measure(own)
	measure(peer)
	var ownTimes, peerTimes []float64
	for range rounds {
		ownTimes, peerTimes = append(ownTimes, measure(own)), append(peerTimes, measure(peer))
	}
	ownTime, peerTime := median(ownTimes), median(peerTimes)
	fmt.Printf("| Go | redsync %s | %.0f µs | %.0f µs | %.2f |\n", peerVersion(), ownTime, peerTime, ownTime/peerTime)
	reportBusyLock()
}

func tenureCycle(locks *tenure.Client, name string) cycle {
	return func(ctx context.Context) error {
		grant, err := locks.Lock(ctx, name)
		if err != nil {
			return err
		}
		return grant.Unlock()
	}
}

func redsyncCycle(locks *redsync.Redsync) cycle {
	return func(ctx context.Context) error {
		mutex := locks.NewMutex(lockName)
		if err := mutex.LockContext(ctx); err != nil {
			return err
		}
		_, err := mutex.UnlockContext(ctx)
		return err
	}
}

// measure returns the microseconds of processor time for one cycle.
func measure(run cycle) float64 {
	runtime.GC()
	start := processorTime()
	for range cyclesPerRound {
		check(run(context.Background()))
	}
	return float64((processorTime() - start).Microseconds()) / cyclesPerRound
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func median(values []float64) float64 {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

func peerVersion() string {
	info, _ := debug.ReadBuildInfo()
	index := slices.IndexFunc(info.Deps, func(m *debug.Module) bool { return strings.Contains(m.Path, "redsync") })
	return strings.TrimPrefix(info.Deps[index].Version, "v")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
