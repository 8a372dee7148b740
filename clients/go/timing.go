package tenure

import (
	"context"
	"math/rand/v2"
	"time"
)

// forever stands for no limit. Unlike the largest duration, it can be added to another.
const forever = 100 * 365 * 24 * time.Hour

const (
	retryDelayMin = 50 * time.Millisecond
	retryDelayMax = time.Second
)

// retryDelay is the pause after a failure that follows so many others. The jitter is from 0 to 1.
func retryDelay(failures int, jitter float64) time.Duration {
	return time.Duration(float64(min(retryDelayMin<<min(failures, 10), retryDelayMax)) * (1 - jitter/2))
}

// backOff pauses after an error that follows so many others.
func backOff(ctx context.Context, failures int, err error) {
	delay := retryDelay(failures, rand.Float64())
	if isRateLimit(err) {
		delay += detailsOf(err).retryAfter
	}
	sleep(ctx, delay)
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// await reports whether the event has happened before ctx has ended.
func await(ctx context.Context, event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	case <-ctx.Done():
		return hasHappened(event)
	}
}

func hasHappened(event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	default:
		return false
	}
}

// endingWith returns a child of ctx that also ends with the other context.
func endingWith(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if other.Err() != nil {
		cancel()
	}
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// withDeadlineOnly returns a context that ends after the limit or at the deadline of ctx, but ignores its cancellation.
func withDeadlineOnly(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithDeadline(context.WithoutCancel(ctx), deadlineWithin(ctx, limit))
}

// deadlineWithin returns the end of the limit, or the deadline of ctx if that is earlier.
func deadlineWithin(ctx context.Context, limit time.Duration) time.Time {
	end := time.Now().Add(limit)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(end) {
		return deadline
	}
	return end
}

// timeLeft is the time until the end by the monotonic or the wall clock, whichever is less: the first stops while
// the machine is suspended, and the second can be set back.
func timeLeft(now, end time.Time) time.Duration { return min(end.Sub(now), end.Round(0).Sub(now)) }

// isLater is true if either clock says so: after a suspension, only the wall clock shows all the time in between.
func isLater(t, other time.Time) bool { return timeLeft(t, other) < 0 }
