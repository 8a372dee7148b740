package tenure

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"tenure.invalid/tenure/internal/wire"
)

// Limits of the server.
const (
	nameBytesMax = 512
	noteBytesMax = 1024
	namesMax     = 256
	lockDelayMax = time.Minute
	waitMax      = 24 * time.Hour // of one request
)

// A LockOption configures one request for a lock.
type LockOption func(*terms)

// WithWait limits the wait in the queue, after which the error is [ErrHeld] with the holders. If no server responds,
// the call takes up to a second longer; with 0 it takes the connect timeout. The default is no limit but the context.
// [Client.Once] ignores it, and has [WithStartWait].
func WithWait(d time.Duration) LockOption { return func(t *terms) { t.wait = min(d, forever) } }

// WithShared requests the lock together with other shared holders, such as readers.
func WithShared() LockOption { return func(t *terms) { t.isShared = true } }

// WithPermits makes the lock a semaphore of this size. All its holders must name the same size.
func WithPermits(n int) LockOption {
	return func(t *terms) { t.permits, t.isSemaphore = n, true }
}

// WithWeight sets how many of the permits of a semaphore to take. The default is 1.
func WithWeight(n int) LockOption { return func(t *terms) { t.weight = n } }

// WithAtLeast sets the minimum time from this grant to the next, even if the lock is released earlier.
func WithAtLeast(d time.Duration) LockOption { return func(t *terms) { t.atLeast = d } }

// WithNote sets the text that others see about the holder: one line of at most 1,024 bytes. The default is
// "user@host:pid program".
func WithNote(note string) LockOption { return func(t *terms) { t.note = note } }

// WithAtMost limits how long the lock is held. After that it is lost with the reason "at_most", and after the time of
// [WithGrace] it is released, even if the work still runs.
func WithAtMost(d time.Duration) LockOption { return func(t *terms) { t.atMost = min(d, forever) } }

// WithLockDelay keeps the lock from others for up to a minute more if its session ends without a release.
func WithLockDelay(d time.Duration) LockOption { return func(t *terms) { t.lockDelay = d } }

func withOwnerPrefix(prefix string) LockOption { return func(t *terms) { t.ownerPrefix = prefix } }

// terms are what a caller asks for.
type terms struct {
	names                            []string
	prefix                           namePrefix
	note, ownerPrefix                string
	wait, atLeast, atMost, lockDelay time.Duration
	permits, weight                  int
	isShared, isSemaphore            bool
	job                              jobTerms
}

func (c *Client) newTerms(names []string, options []LockOption) terms {
	t := terms{names: names, prefix: c.prefix, note: c.note, wait: forever, atMost: forever, permits: 1, weight: 1}
	for _, option := range options {
		option(&t)
	}
	return t
}

func (t *terms) validate() error {
	for _, name := range t.names {
		if err := t.prefix.validateName(name); err != nil {
			return err
		}
	}
	switch {
	case len(t.names) == 0 || len(t.names) > namesMax:
		return fmt.Errorf("LockAll must be given 1 to %d names, but got %d", namesMax, len(t.names))
	case !isText(t.note, noteBytesMax):
		return fmt.Errorf("WithNote must be at most %d bytes of UTF-8 without control characters, but is %.40q (%d bytes)",
			noteBytesMax, t.note, len(t.note))
	case t.wait < 0:
		return fmt.Errorf("WithWait must not be negative, but is %v", t.wait)
	case t.atLeast < 0:
		return fmt.Errorf("WithAtLeast must not be negative, but is %v", t.atLeast)
	case t.atMost <= 0:
		return fmt.Errorf("WithAtMost must be positive, but is %v", t.atMost)
	case t.lockDelay < 0 || t.lockDelay > lockDelayMax:
		return fmt.Errorf("WithLockDelay must be from 0 to %v, but is %v", lockDelayMax, t.lockDelay)
	case t.permits < 1:
		return fmt.Errorf("WithPermits needs at least 1 permit, but got %d", t.permits)
	case t.isSemaphore && t.isShared:
		return errors.New("WithPermits cannot be used with WithShared; remove one of them")
	case t.weight < 1 || t.weight > t.permits:
		return fmt.Errorf("WithWeight must be from 1 to %d (the size that WithPermits sets), but is %d", t.permits, t.weight)
	}
	return nil
}

func (t *terms) fullNames() (names []string) {
	for _, name := range t.names {
		names = append(names, t.prefix.full(name))
	}
	return names
}

func (t *terms) locks() []wire.Lock {
	locks := make([]wire.Lock, len(t.names))
	for i, name := range t.names {
		locks[i].Name = t.prefix.full(name)
		if t.isShared {
			locks[i].Mode = "shared"
		}
		if t.isSemaphore {
			locks[i].Permits, locks[i].Weight = t.permits, t.weight
		}
	}
	return locks
}

// estimatedBytes is the size of the request before its text is escaped.
func (t *terms) estimatedBytes() int {
	const requestBytes, lockBytes = 256, 64
	size := requestBytes + len(t.note)
	for _, name := range t.names {
		size += lockBytes + len(t.prefix) + len(name)
	}
	return size
}

func isText(text string, bytesMax int) bool {
	return len(text) <= bytesMax && utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}
