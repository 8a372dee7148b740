// Package tenure is a client for Tenure, a distributed lock service.
//
// A program creates one [Client] and shares it between goroutines. The client renews all its locks in the
// background, repeats failed requests, and moves to another server when one fails.
//
//	grant, err := locks.Lock(ctx, "payments/42")
//	if err != nil {
//		return err
//	}
//	defer grant.Unlock()
//	return settle(grant.Context(), grant.Token())
//
// A lock can be lost while it is held. Do the work under [Grant.Context], which ends with the lock, and send
// [Grant.Token] with each write, so that the guarded system can reject the writes of a former holder.
//
// The package is licensed under Apache-2.0 OR MIT.
package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Bounds for the requests in progress, which each need a connection; a server allows 256 for each remote address.
// First requests of acquires and releases are in the foreground, polls and cancellations in the background.
const foregroundMax, backgroundMax, heldMax = 32, 8, 64

// A Client acquires locks in one session. It is safe for concurrent use, and its callers exclude each other as
// those of different clients do.
type Client struct {
	transport *transport
	ttl       time.Duration
	logger    *slog.Logger
	note      string
	now       func() time.Time
	ctx       context.Context // ends at Close
	cancel    context.CancelCauseFunc
	requests  atomic.Uint64
	session   *session // needs the slot of opening

	turns sync.Map // for each name, the context that ends when its latest caller has been queued or has returned

	opening, foreground, background, held chan struct{} // semaphores
}

// New returns a client with the settings of the options and the environment. It reads the files of keys and
// certificates, but does not connect before the first lock.
func New(options ...Option) (*Client, error) {
	s := &settings{urls: variable("TENURE_URL"), key: variable("TENURE_API_KEY"), ttl: 15 * time.Second}
	s.headers, s.timeout = variable("TENURE_HEADERS"), variable("TENURE_CONNECT_TIMEOUT")
	for _, option := range options {
		option(s)
	}
	t, err := s.newTransport()
	if err != nil {
		return nil, fmt.Errorf("tenure: %w", err)
	}
	t.current.Store(t.newPool(0))
	t.logger = cmp.Or(s.logger, slog.Default())
	c := &Client{transport: t, ttl: s.ttl, note: defaultNote(), logger: t.logger, now: time.Now}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.opening, c.held = make(chan struct{}, 1), make(chan struct{}, heldMax)
	c.foreground, c.background = make(chan struct{}, foregroundMax), make(chan struct{}, backgroundMax)
	return c, nil
}

// Lock waits for a lock. The callers of one client are served in the order of their calls.
//
// The context bounds only the wait: the lock is held until [Grant.Unlock], [Client.Close] or a loss. If the context
// ends first, the request is cancelled and the error wraps that of the context. If the context derives from a grant
// of the same lock, the error has the code "already_held".
//
// Other errors are [ErrHeld], [ErrDeadlock], [ErrUnavailable], [ErrUnknown], [ErrClosed], or another [*Error]. A
// request is repeated through any outage, for as long as its caller waits. If no server has a trusted certificate,
// the error is [ErrUnavailable] at once.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Grant, error) {
	a := &acquisition{client: c, caller: ctx, name: name, note: c.note, wait: forever, permits: 1, weight: 1}
	for _, option := range options {
		option(a)
	}
	grant, err := a.run()
	if err != nil {
		return nil, fmt.Errorf("tenure: lock %q: %w", name, err)
	}
	return grant, nil
}

// TryLock is like [Client.Lock], but returns [ErrHeld] instead of waiting.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Grant, error) {
	return c.Lock(ctx, name, append(slices.Clip(options), WithWait(0))...)
}

// A Job is work under a lock. Its context ends with the grant, and with the context of [Client.Once] or
// [Client.Lead]. The lock is released when it returns or panics.
type Job func(ctx context.Context, grant *Grant) error

// Once runs the job, unless any program has begun a run of this name within 90 % of every, or is still in one. It
// reports whether the job ran. The error joins those of the job and of [Grant.Unlock].
//
// A run counts even if the job panics or returns an error. It is then recorded as failed, or as stopped if the
// context of the job has ended. A run that is in progress at [Client.Close] is recorded as stopped.
func (c *Client) Once(
	ctx context.Context, name string, every time.Duration, job Job, options ...LockOption,
) (bool, error) {
	if every <= 0 {
		return false, errors.New("tenure: every must be positive")
	}
	asRun := func(a *acquisition) { a.ownerPrefix, a.atLeast = oncePrefix, every-every/10 }
	grant, err := c.TryLock(ctx, name, append(slices.Clip(options), asRun)...)
	if errors.Is(err, ErrHeld) {
		c.logger.InfoContext(ctx, "tenure: run skipped", "name", name, "reason", err)
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, errors.Join(job.recordingFailure(ctx).run(ctx, grant), grant.Unlock())
}

// Lead runs the job each time this program is elected. [WithNote] sets the value that others see of the leader.
//
// After a loss or an outage it campaigns again, once the job has returned. If the job returns while it still leads,
// Lead returns its result. It also ends with the context, with [Client.Close], at a rejection such as a wrong key,
// and if no server has a trusted certificate.
func (c *Client) Lead(ctx context.Context, name string, job Job, options ...LockOption) error {
	options = append(slices.Clip(options), func(a *acquisition) { a.ownerPrefix = candidatePrefix })
	for failures := 0; ; failures++ {
		grant, err := c.Lock(ctx, name, options...)
		if errors.Is(err, ErrUnavailable) && !isUntrusted(err) || errors.Is(err, ErrUnknown) {
			c.logger.WarnContext(ctx, "tenure: campaign failed", "name", name, "error", err)
		} else if err != nil {
			return err
		} else if err = job.run(ctx, grant); !errors.Is(grant.Unlock(), ErrLost) {
			return err
		}
		backOff(ctx, failures)
	}
}

// Close ends the contexts of all grants, and then the session, which frees all locks. Waiting and later calls
// return [ErrClosed]. After [ErrUnknown], the locks are free when the TTL of the session has passed. Further calls
// return nil.
func (c *Client) Close() (err error) {
	c.cancel(fmt.Errorf("%w: %w", ErrClosed, newLoss("closed", "", "")))
	c.opening <- struct{}{}
	defer func() { <-c.opening }()
	if s, t := c.session, c.transport; s != nil {
		s.watch()
		r := &request{path: s.path + "/end", body: "{" + s.secret + "}", deadline: time.Now().Add(t.timeout)}
		s.recordOpenRuns(min(closingOutcomesDelayMax, t.timeout/2))
		res := t.call(context.Background(), r, c.foreground)
		if res == nil || res.rejection != nil && res.Code != "session_ended" {
			err = t.explain(ErrUnknown)
		}
	}
	c.session = nil
	c.transport.current.Load().close()
	return err
}

// openSession returns the session, and opens one if there is none or it has ended.
func (c *Client) openSession(ctx context.Context, deadline time.Time) (*session, error) {
	if !takeBefore(ctx, c.opening, deadline) {
		return nil, ErrUnavailable
	}
	defer func() { <-c.opening }()
	if c.session != nil && c.session.ctx.Err() == nil {
		return c.session, nil
	}
	body, sent := fmt.Sprintf(`{"ttl":%g,"note":%s}`, c.ttl.Seconds(), quote(c.note)), c.now()
	res := c.transport.call(ctx, &request{path: "sessions", body: body, deadline: deadline}, c.foreground)
	if res == nil {
		return nil, ErrUnavailable
	} else if res.rejection != nil || res.field("session") == "" {
		return nil, cmp.Or(res.rejection, errors.New("the response is not from Tenure"))
	}
	c.session = startSession(c, sent, res)
	return c.session, nil
}

// recordingFailure returns a job that records why it has not finished. A release alone means that it has.
func (job Job) recordingFailure(caller context.Context) Job {
	return func(ctx context.Context, grant *Grant) error {
		outcome := "failed" // also after a panic
		defer func() {
			if outcome != "" {
				grant.session.setOutcome(grant, outcome)
				grant.recordOutcome(grant.session.ctx, outcome)
			}
			grant.session.setOutcome(grant, "")
		}()
		err := job(ctx, grant)
		if err == nil {
			outcome = ""
		} else if ctx.Err() != nil || caller.Err() != nil { // The first ends a moment after the second.
			outcome = "stopped, cancelled"
		}
		return err
	}
}

func (job Job) run(caller context.Context, grant *Grant) error {
	defer grant.Unlock()
	ctx, cancel := context.WithCancelCause(grant.Context()) // ends with the grant at the latest
	defer context.AfterFunc(caller, func() { cancel(context.Cause(caller)) })()
	return job(ctx, grant)
}
