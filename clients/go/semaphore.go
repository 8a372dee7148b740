package tenure

import "context"

// A limiter bounds the calls in flight.
type limiter interface {
	take(ctx context.Context) bool // false if ctx ends first
	give()
}

// A semaphore serves its callers in order.
type semaphore chan struct{}

func (s semaphore) take(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) give() { <-s }

// A nestedSemaphore gives its callers only a part of another one, and keeps their backlog out of that one's queue.
type nestedSemaphore struct{ part, whole semaphore }

func (s nestedSemaphore) take(ctx context.Context) bool {
	if !s.part.take(ctx) {
		return false
	}
	if !s.whole.take(ctx) {
		s.part.give()
		return false
	}
	return true
}

func (s nestedSemaphore) give() {
	s.whole.give()
	s.part.give()
}
