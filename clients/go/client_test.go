package tenure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"
)

func TestNamesAreText(t *testing.T) {
	s := newServer(t)
	c := s.client()
	for _, name := range []string{"b", "a/../b", "x/acquire", "a b", "größe/🔒", `"token":7,\`, "%2F?#", "/"} {
		grant := must(c.TryLock(background, name, WithNote(name)))
		expect(t, s.view(name).Holders[0].Token, grant.Token())
		expect(t, expectError(t, errorOf(c.TryLock(background, name)), ErrHeld).Holders[0].Note, name)
	}
	expect(t, detailsOf(errorOf(c.TryLock(background, ".."))).Code, "bad_request")
}

func TestWrongArgumentsAreNamedWithoutARequest(t *testing.T) {
	c := must(New(WithURL(refusingURL(t))))
	for _, name := range []string{"", "a\n", "\xff", strings.Repeat("a", 513)} {
		expectText(t, errorOf(c.Lock(background, name)), "the name")
	}
	for text, options := range map[string][]LockOption{
		"WithWait": {WithWait(-1)}, "WithAtLeast": {WithAtLeast(-1)}, "WithNote": {WithNote("a\nb")},
		"WithPermits needs": {WithPermits(0)}, "WithShared": {WithPermits(2), WithShared()},
		"WithWeight": {WithWeight(2)}, "WithAtMost": {WithAtMost(0)}, "WithLockDelay": {WithLockDelay(time.Hour)},
	} {
		expectText(t, errorOf(c.Lock(background, "a", options...)), text)
	}
	expectText(t, errorOf(c.LockAll(background, nil)), "names")
	expectText(t, errorOf(c.Once(background, "a", 0, nil)), "every")
}

func TestSharedLocksAndSemaphoresAdmitSeveralHolders(t *testing.T) {
	c := newServer(t).client()
	must(c.TryLock(background, "a", WithShared()))
	must(c.TryLock(background, "a", WithShared()))
	expect(t, len(expectError(t, errorOf(c.TryLock(background, "a")), ErrHeld).Holders), 2)
	must(c.TryLock(background, "b", WithPermits(3), WithWeight(2)))
	must(c.TryLock(background, "b", WithPermits(3)))
	expectError(t, errorOf(c.TryLock(background, "b", WithPermits(3))), ErrHeld)
	expect(t, detailsOf(errorOf(c.TryLock(background, "b", WithPermits(4)))).Code, "capacity_mismatch")
}

func TestDefaultNoteNamesTheProcess(t *testing.T) {
	s := newServer(t)
	must(s.client().Lock(background, "a"))
	pattern := fmt.Sprintf(`^.+@.+:%d %s$`, os.Getpid(), filepath.Base(os.Args[0]))
	expect(t, must(regexp.MatchString(pattern, s.view("a").Holders[0].Note)), true)
}

func TestSecondUnlockIsHarmless(t *testing.T) {
	c := newServer(t).client()
	first := must(c.Lock(background, "a"))
	expect(t, first.Unlock(), nil)
	second := must(c.Lock(background, "a"))
	expect(t, first.Unlock(), nil)
	expect(t, first.Err(), context.Canceled)
	expect(t, second.Unlock(), nil)
}

func TestCancelledWaiterLeavesTheQueue(t *testing.T) {
	s := newServer(t)
	c := s.client()
	must(c.Lock(background, "a"))
	ctx, cancel := context.WithCancel(background)
	waiter := startLock(ctx, c, "a")
	s.awaitQueue("a", 1)
	cancel()
	expectError(t, receive(t, waiter).err, context.Canceled)
	s.awaitQueue("a", 0)
}

func TestCallerDoesNotOvertakeADelayedRequestAfterAnotherGivesUp(t *testing.T) {
	s := newServer(t)
	arrived, proceed := make(chan struct{}), make(chan struct{})
	var isDelayed atomic.Bool
	c := s.client(WithURL(s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "acquire") && !isDelayed.Swap(true) {
			close(arrived)
			<-proceed
		}
		next.ServeHTTP(w, r)
	})))
	first := startLock(background, c, "a")
	receive(t, arrived)
	for range 2 {
		ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
		if err := errorOf(c.Lock(ctx, "a")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the error of the context", err)
		}
		cancel()
	}
	close(proceed)
	expect(t, receive(t, first).err, nil)
}

func TestNestedLocksInOppositeOrderAreADeadlock(t *testing.T) {
	s := newServer(t)
	c := s.client()
	a, b := must(c.Lock(background, "a", WithNote(""))), must(c.Lock(background, "b"))
	waiter := startLock(a.Context(), c, "b")
	s.awaitQueue("b", 1)
	err := receive(t, startLock(b.Context(), c, "a")).err
	owner := s.view("a").Holders[0].Owner
	expectText(t, err, defaultNote()+" has b and waits for a, "+owner+" has a and waits for b")
	cycle := expectError(t, err, ErrDeadlock).Cycle
	expect(t, cycle[0].Name+cycle[0].WaitsFor+cycle[1].Name+cycle[1].WaitsFor, "baab")
	b.Unlock()
	expect(t, receive(t, waiter).err, nil)
}

func TestGoroutinesInsideOneLockWaitForEachOther(t *testing.T) {
	s := newServer(t)
	c := s.client()
	ctx := must(c.Lock(background, "outer")).Context()
	first := must(c.Lock(ctx, "inner"))
	second := startLock(ctx, c, "inner")
	eventually(t, "it waits or fails", func() bool { return len(second) > 0 || s.view("inner").QueueLength == 1 })
	first.Unlock()
	expect(t, receive(t, second).err, nil)
}

func TestGoroutinesInsideOneLockAreNoDeadlock(t *testing.T) {
	s := newServer(t)
	c := s.client()
	ctx := must(c.Lock(background, "outer")).Context()
	a, b := must(c.Lock(ctx, "a")), must(c.Lock(background, "b"))
	stranger := startLock(b.Context(), c, "a")
	s.awaitQueue("a", 1)
	sibling := startLock(ctx, c, "b")
	eventually(t, "it waits or fails", func() bool { return len(sibling) > 0 || s.view("b").QueueLength == 1 })
	a.Unlock()
	expect(t, receive(t, stranger).err, nil)
	b.Unlock()
	expect(t, receive(t, sibling).err, nil)
}

func TestLockInsideItselfIsAnError(t *testing.T) {
	c := newServer(t).client()
	outer := must(c.Lock(background, "outer"))
	inner := must(c.Lock(outer.Context(), "inner"))
	expect(t, detailsOf(receive(t, startLock(inner.Context(), c, "outer")).err).Code, "already_held")
	outer.Unlock()
	must(c.Lock(inner.Context(), "outer"))
}

// suspendedTime is the time after a suspension, in which only the wall clock has advanced.
func suspendedTime(suspension time.Duration) time.Time {
	now := time.Now().Add(suspension)
	(*[2]int64)(unsafe.Pointer(&now))[1] -= int64(suspension) // The second word is the monotonic reading.
	return now
}

func TestGrantIsLostDirectlyAfterASuspension(t *testing.T) {
	s := newServer(t)
	c := s.client()
	var suspension atomic.Int64
	c.now = func() time.Time { return suspendedTime(time.Duration(suspension.Load())) }
	grant := must(c.Lock(background, "a"))
	suspension.Store(int64(time.Hour))
	expect(t, time.Until(c.now()) < time.Minute, true)
	expectError(t, grant.Err(), ErrLost)
	// The session lives on at the server, and so does the grant until it is unlocked.
	expect(t, must(c.Lock(background, "b")).Err(), nil)
	expectError(t, grant.Unlock(), ErrLost)
	s.awaitFree("a")
}

func TestUnconfirmedRequestsAreUnknownAndFreedInTheBackground(t *testing.T) {
	s := newServer(t)
	var isFaulty atomic.Bool
	address := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isFaulty.Load() && isVerb(r, "acquire") {
			next.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusBadGateway)
		} else if isFaulty.Load() && isVerb(r, "release") {
			w.WriteHeader(http.StatusTooManyRequests)
		} else {
			next.ServeHTTP(w, r)
		}
	})
	c := s.client(WithConnectTimeout(2*time.Second), WithURL(address))
	grant := must(c.Lock(background, "a"))
	isFaulty.Store(true)
	attempt := startLock(background, c, "b", WithWait(0))
	expectError(t, grant.Unlock(), ErrUnknown)
	expectError(t, receive(t, attempt).err, ErrUnknown)
	isFaulty.Store(false)
	s.awaitFree("a")
	s.awaitFree("b")
}

func TestReleaseIsRepeatedAfterAnErrorPageOfAProxy(t *testing.T) {
	s := newServer(t)
	var status atomic.Int64
	c := s.client(WithURL(s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "release") && status.Load() != 0 {
			http.Error(w, "<html>", int(status.Swap(0)))
		} else {
			next.ServeHTTP(w, r)
		}
	})))
	for _, page := range []int64{404, 500, 520} {
		status.Store(page)
		expect(t, must(c.TryLock(background, "a")).Unlock(), nil)
	}
}

func TestWaitThatAnOutageHasDelayedEndsAtItsLimit(t *testing.T) {
	s := newServer(t)
	must(s.client().Lock(background, "a"))
	var acquires atomic.Int32
	address := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "acquire") && acquires.Add(1) == 1 {
			time.Sleep(2 * time.Second) // Real time: the second attempt must ask for a shorter wait.
			w.WriteHeader(http.StatusBadGateway)
		} else {
			next.ServeHTTP(w, r)
		}
	})
	c := s.client(WithURL(address), WithConnectTimeout(3*time.Second), WithSessionTTL(time.Hour))
	expectError(t, errorOf(c.Lock(background, "a", WithWait(4*time.Second))), ErrHeld)
	s.awaitQueue("a", 0)
}

func TestWaitWithoutASessionLastsAsLongAsItsCallerWaits(t *testing.T) {
	s := newServer(t)
	var isUp, hasFailed atomic.Bool
	address := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !isUp.Load() {
			hasFailed.Store(true)
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
	c := s.client(WithURL(address), WithConnectTimeout(0))
	waiter := startLock(background, c, "a")
	eventually(t, "a request fails", hasFailed.Load)
	for range 2 {
		expectError(t, receive(t, startLock(background, c, "b", WithWait(0))).err, ErrUnavailable)
	}
	isUp.Store(true)
	expect(t, receive(t, waiter).err, nil)
}

func TestOlderKeepAliveDoesNotShortenTheValidity(t *testing.T) {
	grant := must(newServer(t).client(WithSessionTTL(time.Hour)).Lock(background, "a"))
	h := grant.holding
	h.client.mu.Lock()
	h.session.extendLocked(time.Now().Add(-time.Hour), 3500*time.Second)
	h.client.mu.Unlock()
	expect(t, grant.Err(), nil)
}

type blockedWriter struct{ entered, proceed chan struct{} }

func (w blockedWriter) Write(line []byte) (int, error) {
	w.entered <- struct{}{}
	<-w.proceed
	return len(line), nil
}

func TestBlockedLoggerHarmsNoLock(t *testing.T) {
	s := newServer(t)
	w := blockedWriter{make(chan struct{}, 10), make(chan struct{})}
	defer close(w.proceed)
	c := s.client(WithSessionTTL(3*time.Second), WithLogger(slog.New(slog.NewTextHandler(w, nil))))
	must(c.Lock(background, "a"))
	s.breakLock("a")
	receive(t, w.entered)
	expect(t, receive(t, startLock(background, c, "b")).err, nil)
}

func TestJobThatPanicsReleasesItsLock(t *testing.T) {
	s := newServer(t)
	defer func() {
		expect(t, recover(), "bug")
		expect(t, len(s.view("a").Holders), 0)
	}()
	s.client().Lead(background, "a", func(context.Context, *Grant) error { panic("bug") })
}

func TestLeaderCampaignsAgainAfterAnOutageAndALoss(t *testing.T) {
	s := newServer(t)
	var isUp atomic.Bool
	w := blockedWriter{make(chan struct{}, 100), make(chan struct{})}
	close(w.proceed)
	go func() { <-w.entered; isUp.Store(true) }()
	address := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !isUp.Load() {
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
	logger := slog.New(slog.NewTextHandler(w, nil))
	c := s.client(WithURL(address), WithConnectTimeout(0), WithSessionTTL(3*time.Second), WithLogger(logger))
	finished, terms := errors.New("finished"), 0
	err := c.Lead(background, "a", func(ctx context.Context, _ *Grant) error {
		holder := s.view("a").Holders[0]
		expect(t, holder.Note == "value" && strings.HasPrefix(holder.Owner, "candidate-"), true)
		if terms++; terms > 1 {
			return finished
		}
		s.breakLock("a")
		receive(t, ctx.Done())
		return ctx.Err()
	}, WithNote("value"))
	expect(t, err, finished)
	s.awaitFree("a")
}

func TestLeadEndsAtCancellationCloseAndRejection(t *testing.T) {
	s := newServer(t)
	after := func(action func()) Job {
		return func(ctx context.Context, _ *Grant) error {
			action()
			receive(t, ctx.Done())
			return ctx.Err()
		}
	}
	c := s.client()
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	expectError(t, c.Lead(ctx, "a", after(cancel)), context.Canceled)
	expectError(t, c.Lead(background, "a", after(func() { go c.Close() })), ErrClosed)
	expect(t, detailsOf(s.client(WithAPIKey("wrong")).Lead(background, "a", nil)).Code, "unauthenticated")
}

func TestSecretsAreNotPrinted(t *testing.T) {
	c := newServer(t).client()
	grant := must(c.Lock(background, "a"))
	text := fmt.Sprintf("%v %+v %#v %v %+v %#v %v", c, c, c, grant, grant, grant, grant.Context())
	expect(t, strings.Contains(text, testKey) || strings.Contains(text, "s-1.") ||
		strings.Contains(text, grant.holding.lease), false)
}
