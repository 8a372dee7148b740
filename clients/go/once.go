package tenure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// oncePrefix begins the owner of a run of a scheduled job.
const oncePrefix = "once-"

// Once runs the job if it is due and no other run is in progress, and reports whether it ran. A job is due when 90 %
// of every have passed since any program began its last scheduled run. With [WithSchedule], every must be 0. The call
// waits if the server asks it to, such as for the end of the previous period's run: see [WithStartWait]. The errors
// are those of [Client.Do]; an invalid schedule is an [*Error] with the code "bad_request".
//
// A run counts even if the job panics or returns an error. It is then recorded as failed, with the type of the error
// but not its text, or as stopped if the context of the job has ended. That record releases the lock, so an earlier
// [Grant.Unlock] only ends the context. If no server confirms the record in time, the client logs a warning and
// continues in the background, for which [Client.Close] waits.
func (c *Client) Once(
	ctx context.Context, name string, every time.Duration, job Job, options ...LockOption,
) (bool, error) {
	start := time.Now()
	h, err := c.startRun(ctx, name, every, options)
	if errors.Is(err, ErrHeld) {
		c.log.target.InfoContext(ctx, "tenure: run skipped", "name", name, "reason", err)
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("tenure: job %q: %w", name, err)
	}
	defer h.concludeRun(ctx)
	return true, job.recordingOutcome(ctx).run(ctx, newGrant(h, start))
}

// WithSchedule gives [Client.Once] one run for each period of a cron expression: five fields, or six with seconds
// first.
func WithSchedule(expression string) LockOption {
	return func(t *terms) { t.job.schedule = expression }
}

// WithTimeZone sets the zone of [WithSchedule], such as "Europe/Berlin". The default is the job's stored zone, or
// [time.Local] for a new job.
func WithTimeZone(name string) LockOption { return func(t *terms) { t.job.timeZone = name } }

// WithRetries lets [Client.Once] repeat an earlier call's run that had no success, up to n times in its period.
// The limit is 10.
func WithRetries(n int) LockOption { return func(t *terms) { t.job.retries = n } }

// WithHungAfter sets when the server reports a run of [Client.Once] as hung. The default is the length of its period.
func WithHungAfter(d time.Duration) LockOption {
	return func(t *terms) { t.job.hungAfter = min(d, forever) }
}

// WithOverdueAfter sets how late the next run of [Client.Once] may begin before the server reports the job as overdue:
// up to 366 days. The default is half a period, and an hour at most.
func WithOverdueAfter(d time.Duration) LockOption {
	return func(t *terms) { t.job.overdueAfter = min(d, forever) }
}

// WithStartWait limits how long [Client.Once] waits for the lock of its job; with 0 it does not wait. The run is then
// skipped, with a warning in the log. The default is until the end of the period.
func WithStartWait(d time.Duration) LockOption {
	return func(t *terms) { t.job.wait, t.job.hasWait = min(d, forever), true }
}

// WithRerun makes [Client.Once] run the job even if it is not due. That does not move the next run.
func WithRerun() LockOption { return func(t *terms) { t.job.isRerun = true } }

// WithRunTTL sets how long the lock of [Client.Once] outlasts a crash: at least 100 ms. By default the server chooses
// up to 10 minutes, so that a run outlasts an outage.
func WithRunTTL(ttl time.Duration) LockOption {
	return func(t *terms) { t.job.ttl = min(ttl, forever) }
}

// jobTerms are the options that only Once accepts.
type jobTerms struct {
	schedule, timeZone string
	hungAfter, ttl     time.Duration
	overdueAfter, wait time.Duration
	retries            int
	isRerun, hasWait   bool
}

func (j jobTerms) validate(every time.Duration) error {
	switch {
	case every != 0 && j.schedule != "":
		return fmt.Errorf(`the interval "every" must be 0 if WithSchedule is given, but is %v`, every)
	case every <= 0 && j.schedule == "":
		return fmt.Errorf(`the interval "every" must be positive unless WithSchedule is given, but is %v`, every)
	case j.timeZone != "" && j.schedule == "":
		return errors.New("WithTimeZone must be used together with WithSchedule")
	case j.retries < 0:
		return fmt.Errorf("WithRetries must not be negative, but is %v", j.retries)
	case j.hungAfter < 0:
		return fmt.Errorf("WithHungAfter must not be negative, but is %v", j.hungAfter)
	case j.overdueAfter < 0:
		return fmt.Errorf("WithOverdueAfter must not be negative, but is %v", j.overdueAfter)
	case j.wait < 0:
		return fmt.Errorf("WithStartWait must not be negative, but is %v", j.wait)
	case j.ttl != 0 && j.ttl < ttlMin:
		return fmt.Errorf("WithRunTTL must be at least %v, but is %v", ttlMin, j.ttl)
	}
	return nil
}

func (j jobTerms) validateForSeveralHolders() error {
	switch {
	case j.overdueAfter > 0:
		return errors.New("WithOverdueAfter cannot be used with WithShared or WithPermits")
	case j.schedule != "" || j.retries > 0 || j.hungAfter > 0 || j.isRerun:
		return errors.New("WithSchedule, WithRetries, WithHungAfter and WithRerun " +
			"cannot be used with WithShared or WithPermits")
	}
	return nil
}

// startRun returns the grant of a run, or [ErrHeld] if it is skipped. A lock with a delay takes the place of a run
// that can have several holders, or for which the server refuses a session.
func (c *Client) startRun(
	ctx context.Context, name string, every time.Duration, options []LockOption,
) (*holding, error) {
	options = append(slices.Clip(options), withOwnerPrefix(oncePrefix), WithWait(0), WithAtLeast(every-every/10))
	t := c.newTerms([]string{name}, options)
	if err := t.job.validate(every); err != nil {
		return nil, err
	}
	if err := t.validate(); err != nil {
		return nil, err
	}
	if t.isShared || t.isSemaphore {
		if err := t.job.validateForSeveralHolders(); err != nil {
			return nil, err
		}
		return c.acquire(ctx, t.names, append(options, func(t *terms) { t.job = jobTerms{} }))
	}
	h, err := newRun(ctx, c, t, every).start()
	// With a lock delay, the server would not take that lock for a run, and would grant it between two runs.
	if detailsOf(err).limit == "sessions" && t.job == (jobTerms{}) && t.lockDelay == 0 {
		return c.acquire(ctx, t.names, options)
	}
	return h, err
}
