package tenure

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// oncePrefix begins the owner of a run of a scheduled job.
const oncePrefix = "once-"

// outcomeDelayMax bounds the request that records the outcome of a run, which delays the release.
const outcomeDelayMax = 2 * time.Second

// Once runs the job, unless any program has begun a run of this name within 90 % of every, or is still in one. It
// reports whether the job ran. The errors are those of [Client.Do].
//
// A run counts even if the job panics or returns an error. It is then recorded as failed, or as stopped if the
// context of the job has ended.
func (c *Client) Once(
	ctx context.Context, name string, every time.Duration, job Job, options ...LockOption,
) (bool, error) {
	if every <= 0 {
		return false, errors.New("tenure: every must be positive")
	}
	options = append(slices.Clip(options), withOwnerPrefix(oncePrefix), WithAtLeast(every-every/10))
	grant, err := c.TryLock(ctx, name, options...)
	if errors.Is(err, ErrHeld) {
		c.log.target.InfoContext(ctx, "tenure: run skipped", "name", name, "reason", err)
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, job.recordingFailure().run(ctx, grant)
}

// recordingFailure returns a job that records why it has not finished. A release alone means that it has.
func (job Job) recordingFailure() Job {
	return func(ctx context.Context, grant *Grant) error {
		outcome := "failed" // also after a panic
		defer func() { grant.holding.setOutcome(outcome) }()
		err := job(ctx, grant)
		outcome = describeOutcome(err, context.Cause(ctx))
		return err
	}
}

func describeOutcome(err, stopCause error) string {
	switch {
	case err == nil:
		return ""
	case stopCause == nil:
		return "failed"
	case errors.Is(stopCause, ErrClosed):
		return "stopped, client closed"
	default:
		return "stopped, cancelled"
	}
}

func (h *holding) setOutcome(outcome string) {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	h.outcome = outcome
}

// recordOutcome puts the outcome of a run before the note. The release follows even if that fails.
func (h *holding) recordOutcome(ctx context.Context, outcome string) {
	ctx, cancel := context.WithTimeout(ctx, outcomeDelayMax)
	defer cancel()
	note := outcome + ": " + h.note
	body := wire.Renew{Lease: h.lease, Note: strings.ToValidUTF8(note[:min(len(note), noteBytesMax)], "")}
	_ = h.client.transport.repeat(ctx, call{path: "renew", body: body}, &wire.KeptAlive{}, isTemporary)
}
