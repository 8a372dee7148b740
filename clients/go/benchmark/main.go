// Benchmark takes locks in the turns that docs/design/clients.md defines. A build tag selects the library: tenure,
// redis, etcd or table.
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

type turn struct {
	Clients int     `json:"clients"`
	Workers int     `json:"workers"`
	Locks   int     `json:"locks"`
	WorkMS  int     `json:"work_ms"`
	Seconds float64 `json:"seconds"`
	Prefix  string  `json:"prefix"`
}

type figures struct {
	CyclesPerSecond float64 `json:"cycles_per_second"`
	WaitP99MS       float64 `json:"wait_p99_ms"`
	CPUMicros       float64 `json:"cpu_us"`
}

// A client returns the locker of its worker with this number, before a turn begins.
type client func(worker int) locker

// A locker acquires a lock, does the work, and releases the lock.
type locker func(name string, work func())

func main() {
	var clients []client
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var t turn
		check(json.Unmarshal(lines.Bytes(), &t))
		for len(clients) < t.Clients {
			clients = append(clients, connect(os.Getenv("BENCH_URL")))
		}
		lockers := make([]locker, t.Workers)
		for i := range lockers {
			lockers[i] = clients[i%t.Clients](i / t.Clients)
		}
		check(json.NewEncoder(os.Stdout).Encode(t.measure(lockers)))
	}
}

func (t turn) measure(lockers []locker) figures {
	var workers sync.WaitGroup
	waits := make([][]time.Duration, len(lockers))
	before, end := processorTime(), time.Now().Add(time.Duration(t.Seconds*float64(time.Second)))
	for i, withLock := range lockers {
		workers.Go(func() { waits[i] = t.work(withLock, i, end) })
	}
	workers.Wait()
	used, inTime := processorTime()-before, 0
	for _, own := range waits {
		inTime += max(len(own)-1, 0) // The last cycle of a worker ends after the turn.
	}
	all := slices.Concat(waits...)
	slices.Sort(all)
	cycles := float64(len(all))
	return figures{
		CyclesPerSecond: float64(inTime) / t.Seconds,
		WaitP99MS:       all[int(math.Ceil(cycles*0.99))-1].Seconds() * 1e3,
		CPUMicros:       used.Seconds() * 1e6 / cycles,
	}
}

// work returns the wait of each cycle.
func (t turn) work(withLock locker, worker int, end time.Time) (waits []time.Duration) {
	for time.Now().Before(end) {
		name, start := t.name(worker, len(waits)), time.Now()
		withLock(name, func() {
			waits = append(waits, time.Since(start))
			time.Sleep(time.Duration(t.WorkMS) * time.Millisecond)
		})
	}
	return waits
}

func (t turn) name(worker, cycle int) string {
	if t.Locks > 0 {
		return t.Prefix + strconv.Itoa(rand.IntN(t.Locks))
	}
	return t.Prefix + strconv.Itoa(worker) + "-" + strconv.Itoa(cycle)
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
