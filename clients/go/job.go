package tenure

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A Job is work under a lock, which is released when the job returns or panics, and no earlier. Its context has the
// values, the deadline and the cancellation of the caller's, and also ends with [Grant.Context].
type Job func(ctx context.Context, grant *Grant) error

// Do waits for a lock as [Client.Lock] does, runs the job, and releases the lock.
//
// It returns the error of Lock or that of the job. If the job fails after it was told to stop, the error also wraps
// the cause. If the lock was lost, it wraps [ErrLost] even if the job has returned nil. A release that no server
// confirms in time is no error: it continues in the background.
func (c *Client) Do(ctx context.Context, name string, job Job, options ...LockOption) error {
	grant, err := c.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	return job.run(ctx, grant)
}

// DoAll is like [Client.Do] with the locks of [Client.LockAll].
func (c *Client) DoAll(ctx context.Context, names []string, job Job, options ...LockOption) error {
	grant, err := c.LockAll(ctx, names, options...)
	if err != nil {
		return err
	}
	return job.run(ctx, grant)
}

func (job Job) run(caller context.Context, grant *Grant) (err error) {
	defer func() {
		grant.holding.checkOuters()
		loss := unlockAfterJob(caller, grant)
		if errors.Is(loss, ErrLost) {
			err = withCause(err, loss)
		} else if err != nil {
			err = withCause(err, grant.holding.notice())
		}
	}()
	return job(grant.holding.jobContext(caller), grant)
}

// unlockAfterJob keeps to the caller's deadline, but outlasts its cancellation for a moment: a program that exits
// after a signal would otherwise leave the lock to the TTL.
func unlockAfterJob(caller context.Context, grant *Grant) error {
	ctx, cancel := withDeadlineOnly(caller, grant.holding.client.connectTimeout)
	defer cancel()
	stop := context.AfterFunc(caller, func() { time.AfterFunc(inFlightAllowance, cancel) })
	defer stop()
	return grant.UnlockContext(ctx)
}

// withCause returns an error that wraps both, of which either can be nil.
func withCause(err, cause error) error {
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	if err == nil {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}
