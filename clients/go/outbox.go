package tenure

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	// promptBatchesMax is the number of batches in flight from which the next one waits.
	promptBatchesMax = 4
	// batchDelayMax keeps slow batches from delaying the next one for long.
	batchDelayMax = 5 * time.Millisecond
)

// An outbox sends the items that are ready together as one batch. Acquires have one, and releases another.
type outbox[T any] struct {
	mu    *sync.Mutex // of the client
	slots limiter
	// prepareLocked makes a batch of the first items, at least one. send makes one attempt, and acts on its results.
	prepareLocked func(ready []T) (count int, send func())

	ready      []T
	isStarting bool // the next batch waits for its slot
	inFlight   int
	lastCount  int
	lastSent   time.Time
	timer      *time.Timer // not nil while the next batch waits for its time
}

// batchDelay is how long the next batch must wait, unless one in flight ends.
func batchDelay(inFlight int, sinceLastSent time.Duration) time.Duration {
	if inFlight < promptBatchesMax {
		return 0
	}
	return max(batchDelayMax-sinceLastSent, 0)
}

func (o *outbox[T]) addLocked(item T) {
	o.ready = append(o.ready, item)
	if len(o.ready) == 1 {
		o.scheduleLocked()
	}
}

// sendAlone gives an item a batch of its own, for which no other batch waits.
func (o *outbox[T]) sendAlone(item T) {
	o.slots.take(context.Background())
	defer o.slots.give()
	o.mu.Lock()
	_, send := o.prepareLocked([]T{item})
	o.mu.Unlock()
	send()
}

func (o *outbox[T]) schedule() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.scheduleLocked()
}

func (o *outbox[T]) scheduleLocked() {
	if len(o.ready) == 0 || o.isStarting {
		return
	}
	if o.timer != nil {
		o.timer.Stop()
	}
	if delay := batchDelay(o.inFlight, time.Since(o.lastSent)); delay > 0 {
		o.timer = time.AfterFunc(delay, o.schedule)
		return
	}
	o.isStarting, o.timer = true, nil
	go o.sendReady(o.inFlight > 0 || o.lastCount > 1)
}

func (o *outbox[T]) sendReady(hasSeveralCallers bool) {
	if hasSeveralCallers { // Those that one response has woken would run only after this goroutine, and miss the batch.
		runtime.Gosched()
	}
	o.slots.take(context.Background()) // Each attempt that has a slot has a time limit.
	send := o.takeBatch()
	send()
	o.slots.give()

	o.mu.Lock()
	defer o.mu.Unlock()
	o.inFlight--
	o.scheduleLocked()
}

func (o *outbox[T]) takeBatch() (send func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	count, send := o.prepareLocked(o.ready)
	if o.ready = o.ready[count:]; len(o.ready) == 0 {
		o.ready = nil // Otherwise its array would keep the items in memory.
	}
	o.isStarting, o.lastCount, o.lastSent = false, count, time.Now()
	o.inFlight++
	o.scheduleLocked()
	return send
}
