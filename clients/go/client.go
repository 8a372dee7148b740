// Package tenure is a client for Tenure, a distributed lock service.
//
// A program creates one [Client] and shares it between goroutines. The client renews all its locks in the
// background, repeats failed requests, and moves to another server when one fails.
//
//	err := locks.Do(ctx, "payments/42", func(ctx context.Context, grant *tenure.Grant) error {
//		return settle(ctx, grant.Token())
//	})
//
// A lock can be lost while it is held. Stop the work when its context ends, and send [Grant.Token] with each write,
// so that the guarded system can reject the writes of a former holder.
//
// The package is licensed under Apache-2.0 OR MIT.
package tenure

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// A Client acquires locks in one session. It is safe for concurrent use, and its callers exclude each other as
// those of different clients do.
type Client struct {
	transport      *transport
	log            *logger
	ttl, grace     time.Duration
	connectTimeout time.Duration
	note           string
	prefix         namePrefix
	now            func() time.Time // the clock for the validity

	closing    context.Context // ends when Close is called
	beginClose context.CancelFunc
	closed     context.Context // ends with the renewals; a cause other than context.Canceled is the error of Close
	endClose   context.CancelCauseFunc

	// mu also guards the changing fields of sessions, outboxes, queues, acquisitions, requests and holdings. It is never
	// held during I/O or a callback. Methods that need it end in "Locked".
	mu           sync.Mutex
	session      *session // nil before the first lock, and after the end of a session
	opening      *opening
	reopenAt     time.Time // the earliest time for the next session
	callCount    uint64
	requestCount uint64
	acquisitions set[*acquisition]
	queues       map[string]*queue // by name
	acquires     outbox[*queue]
	holdings     set[*holding] // until the server has confirmed their release
	runs         set[*run]     // until their sessions have ended
}

type set[T comparable] map[T]struct{}

// New returns a client with the settings of the options and the environment. It reads the files of keys and
// certificates, but does not connect before the first lock.
func New(options ...Option) (*Client, error) {
	s, err := readSettings(options)
	if err != nil {
		return nil, fmt.Errorf("tenure: %w", err)
	}
	c := &Client{
		log:            newLogger(s.logger),
		ttl:            s.ttl,
		grace:          *s.grace,
		connectTimeout: min(max(*s.connectTimeout, time.Second), forever),
		note:           defaultNote(),
		prefix:         s.prefix,
		now:            time.Now,
		acquisitions:   set[*acquisition]{},
		queues:         map[string]*queue{},
		holdings:       set[*holding]{},
		runs:           set[*run]{},
	}
	if c.transport, err = newTransport(s, c.log, c.hasGrants); err != nil {
		return nil, fmt.Errorf("tenure: %w", err)
	}
	c.acquires = outbox[*queue]{mu: &c.mu, slots: c.transport.newWorkSlots, prepareLocked: c.prepareAcquiresLocked}
	c.closing, c.beginClose = context.WithCancel(context.Background())
	c.closed, c.endClose = context.WithCancelCause(context.Background())
	return c, nil
}

// Lock waits for a lock. The callers of one client are served in the order of their calls. Prefer [Client.Do] if
// the work is one function.
//
// The context bounds only the wait: the lock is held until [Grant.Unlock] or a loss. If the context ends first, the
// request is cancelled and the error wraps that of the context. After a deadline it also wraps [ErrHeld],
// [ErrUnavailable] or [ErrUnknown]. If the context derives from a grant of the same lock, the error has the code
// "already_held", also after a loss while the server may still have that grant.
//
// Other errors are those three, [ErrDeadlock], [ErrClosed], or another [*Error]. A request is repeated through any
// outage, for as long as its caller waits. Only a client that has never reached Tenure gives up sooner: at once if no
// certificate is trusted, and after the connect timeout if another service responds.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Grant, error) {
	start := time.Now()
	h, err := c.acquire(ctx, []string{name}, options)
	if err != nil {
		return nil, fmt.Errorf("tenure: lock %q: %w", name, err)
	}
	return newGrant(h, start), nil
}

// TryLock is like [Client.Lock], but returns [ErrHeld] instead of waiting.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Grant, error) {
	return c.Lock(ctx, name, append(slices.Clip(options), WithWait(0))...)
}

// LockAll is like [Client.Lock] for up to 256 locks, of which it gets all or none. Their order cannot cause a
// deadlock, and a repeated name counts once. The options apply to each lock. The grant is lost if one lock is.
func (c *Client) LockAll(ctx context.Context, names []string, options ...LockOption) (*Grant, error) {
	start := time.Now()
	h, err := c.acquire(ctx, withoutRepeats(names), options)
	if err != nil {
		return nil, fmt.Errorf("tenure: lock %q: %w", names, err)
	}
	return newGrant(h, start), nil
}

// Format prints only the servers, so that a log line or a mock does not read fields that are changing.
func (c *Client) Format(state fmt.State, _ rune) {
	fmt.Fprint(state, "tenure.Client", c.transport.addresses)
}

func withoutRepeats(names []string) []string {
	seen := map[string]bool{}
	var unique []string
	for _, name := range names {
		if !seen[name] {
			seen[name] = true
			unique = append(unique, name)
		}
	}
	return unique
}

func (c *Client) hasGrants() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.holdings) > 0
}
