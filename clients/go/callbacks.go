package tenure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

// pendingWarningsMax bounds the warnings that wait for a blocked logger. Further ones are dropped.
const pendingWarningsMax = 1024

// lastWarningDelayMax is how long a call waits for the logger if the program may exit next.
const lastWarningDelayMax = 20 * time.Millisecond

// logger keeps a handler that blocks or panics away from renewals and notices.
type logger struct {
	target  *slog.Logger
	pending atomic.Int64
}

func newLogger(target *slog.Logger) *logger {
	if target == nil {
		target = slog.Default()
	}
	return &logger{target: target}
}

// warn logs in the background, and then closes the channel.
func (l *logger) warn(ctx context.Context, message string, attributes ...any) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = recover() }() // There is no other place to report it.
		defer l.pending.Add(-1)
		if l.pending.Add(1) <= pendingWarningsMax {
			l.target.WarnContext(context.WithoutCancel(ctx), message, attributes...)
		}
	}()
	return done
}

func (l *logger) warnAndWait(ctx context.Context, message string, attributes ...any) {
	select {
	case <-l.warn(ctx, message, attributes...):
	case <-time.After(lastWarningDelayMax):
	}
}

// isolate runs a function that calls code of the program. It returns when ctx ends even if that code blocks, and
// turns a panic into an error.
func isolate[T any](ctx context.Context, function func() (T, error)) (T, error) {
	var value, none T
	err := errors.New("code given to WithTransport or WithHeaderFunc has called runtime.Goexit; it must return")
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic in a callback, such as that of WithTransport or WithHeaderFunc: %v", cause)
			}
		}()
		value, err = function()
	}()
	if !await(ctx, done) || err != nil && ctx.Err() != nil {
		return none, errNoResponse
	}
	return value, err
}
