package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/url"
	"sync/atomic"
	"time"
)

const (
	responseDelayMax             = 5 * time.Second // after its hold, until a request has failed
	retryDelayMin, retryDelayMax = 50 * time.Millisecond, time.Second
	// forever stands for no limit. Unlike the largest duration, it can be added to another.
	forever = 100 * 365 * 24 * time.Hour
)

// request is the same in all its attempts, except for the hold.
type request struct {
	path, body    string // after "/v1/"; a JSON object
	hold          time.Duration
	deadline      time.Time // of all attempts
	isKeepAlive   bool      // it continues after a move
	mayHaveEffect bool      // an attempt may be queued or executed, now or later
}

// transport sends requests to the current address, and moves to the next after a failure.
type transport struct {
	addresses []*url.URL
	headers   string
	tls       *tls.Config
	timeout   time.Duration // the connect timeout
	current   atomic.Pointer[pool]
	failure   atomic.Pointer[error] // the cause of the last move, unless a request has succeeded since
}

// call sends a request until it has a response. It returns nil at the deadline, and when ctx ends. The capacity
// of slots bounds the attempts of all calls that share it. A release is also repeated after 401 and 429.
func (t *transport) call(ctx context.Context, r *request, slots chan struct{}) *response {
	for failures := 0; ctx.Err() == nil && time.Now().Before(r.deadline) && take(ctx, slots); failures++ {
		res := t.send(ctx, t.current.Load(), r)
		<-slots
		if res != nil && (r.path != "release" || res.status != 401 && res.status != 429) {
			return res
		}
		backOff(ctx, failures)
	}
	return nil
}

// send makes one attempt, and returns nil if it fails or ctx ends.
func (t *transport) send(ctx context.Context, p *pool, r *request) *response {
	res, err := p.exchange(ctx, r, time.Now().Add(min(r.hold+responseDelayMax, time.Until(r.deadline))))
	if err == nil && (res.status < 502 || res.status > 504) {
		t.failure.Store(nil)
		return &res
	} else if ctx.Err() == nil {
		t.move(p, cmp.Or(err, res.rejection))
	}
	return nil
}

// move leaves a pool, unless another request has done so.
func (t *transport) move(from *pool, cause error) {
	if t.current.CompareAndSwap(from, t.newPool((from.index+1)%len(t.addresses))) {
		cause = fmt.Errorf("%s: %w", t.addresses[from.index], cause)
		t.failure.Store(&cause)
		from.close()
	}
}

func (t *transport) newPool(index int) *pool {
	ctx, cancel := context.WithCancel(context.Background())
	return &pool{t, index, make(chan *connection, idleConnectionsMax), ctx, cancel}
}

// explain adds the last failure to the error of a call that has no response.
func (t *transport) explain(err error) error {
	if failure := t.failure.Load(); failure != nil {
		return fmt.Errorf("%w: %w", err, *failure)
	}
	return err
}

// retryDelay is the pause after a failure that follows so many others. The jitter is from 0 to 1.
func retryDelay(failures int, jitter float64) time.Duration {
	return time.Duration(float64(min(retryDelayMin<<min(failures, 10), retryDelayMax)) * (1 - jitter/2))
}

func backOff(ctx context.Context, failures int) {
	pause(ctx, retryDelay(failures, rand.Float64()), nil)
}

// take waits for a slot of a semaphore, in the order of the calls. It fails when ctx ends.
func take(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// pause waits until the time has passed, wake is closed or ctx ends, and reports whether the time has passed.
func pause(ctx context.Context, limit time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(limit):
		return true
	case <-wake:
	case <-ctx.Done():
	}
	return false
}
