package tenure

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"net/http"
	"runtime"
	"testing"
	"time"
)

func TestJobHasTheDeadlineOfItsCallerAndKeepsTheLockBeyondIt(t *testing.T) {
	s := newServer(t)
	err := s.client().Do(timeout(t, 4*time.Second), "a", func(ctx context.Context, grant *Grant) error {
		receive(t, ctx.Done())
		_, hasDeadline := ctx.Deadline()
		expect(t, hasDeadline && grant.IsValid() && len(s.view("a").Holders) == 1, true)
		return ctx.Err()
	})
	expect(t, err, context.DeadlineExceeded)
	s.awaitFree("a")
}

func TestJobIsToldOfTheLossOfAnOuterLockOfAnotherClient(t *testing.T) {
	s := newServer(t)
	c, outer := s.client(), must(s.client().Lock(background, "outer"))
	middle := must(c.Lock(outer.Context(), "middle"))
	err := c.Do(context.WithoutCancel(middle.Context()), "inner", func(ctx context.Context, inner *Grant) error {
		expect(t, middle.UnlockContext(middle.Context()), nil)
		expect(t, inner.Err(), nil)
		s.breakLock("outer")
		receive(t, ctx.Done())
		expectText(t, inner.Err(), `outer lock "outer"`)
		expect(t, inner.IsValid(), true)
		return ctx.Err()
	})
	var loss *LostError
	expect(t, errors.As(err, &loss) && loss.Why == "maintenance", true)
}

func TestLostOuterLockThatTheServerStillHasIsNotAwaited(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour))
	outer := must(c.Lock(background, "a"))
	c.mu.Lock()
	c.session.validUntil = time.Now()
	c.session.extendLocked(time.Now(), time.Hour) // A keep-alive succeeds too late.
	c.mu.Unlock()
	ctx := context.WithoutCancel(outer.Context())
	expect(t, expectError(t, receive(t, startLock(ctx, c, "a")).err, ErrLost).Code, "already_held")

	expectError(t, outer.Unlock(), ErrLost)
	broken := must(c.Lock(ctx, "a"))
	s.breakLock("a")
	receive(t, broken.Context().Done())
	must(c.Lock(context.WithoutCancel(broken.Context()), "a"))
}

func TestFinishedJobSucceedsWithoutAConfirmedRelease(t *testing.T) {
	s := newServer(t)
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	c := s.client(WithConnectTimeout(time.Hour), WithSessionTTL(time.Hour))
	expect(t, c.Do(ctx, "a", func(context.Context, *Grant) error { s.silence(); cancel(); return nil }), nil)
}

func TestEachCloseWaitsForAJobThatThenSucceeds(t *testing.T) {
	s, closed := newServer(t), make(chan error, 2)
	c, rival := s.client(), s.client()
	err := c.Do(background, "a", func(ctx context.Context, _ *Grant) error {
		for range 2 {
			go func() { closed <- c.CloseContext(background) }()
		}
		receive(t, ctx.Done())
		expectError(t, context.Cause(ctx), ErrClosed)
		expectError(t, errorOf(rival.Lock(background, "a", WithWait(2*time.Second))), ErrHeld)
		expect(t, len(closed), 0)
		return nil
	}, WithLockDelay(time.Minute))
	expect(t, errors.Join(err, receive(t, closed), receive(t, closed)), nil)
	must(rival.TryLock(background, "a"))
}

func TestCloseInsideAJobEndsTheSessionAfterIt(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour))
	expect(t, c.Do(background, "a", func(ctx context.Context, _ *Grant) error {
		expect(t, c.CloseContext(ctx), nil)
		expect(t, len(s.view("a").Holders), 1)
		return nil
	}), nil)
	eventually(t, "the session ends", func() bool {
		var list struct{ Sessions []any }
		s.call("GET", "sessions", "", &list)
		return len(list.Sessions) == 0
	})
}

func TestCloseNamesTheLocksThatItLeaves(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour))
	grant := must(c.Lock(background, "payments"))
	expectText(t, c.CloseContext(timeout(t, 0)), `"payments"`)
	expect(t, c.Close(), nil)
	expect(t, len(s.view("payments").Holders), 1)
	expectError(t, grant.Err(), ErrClosed)
	expectError(t, grant.Unlock(), ErrLost)
	s.awaitFree("payments")
}

func TestLockDelayFollowsTheEndOfTheSession(t *testing.T) {
	s := newServer(t)
	must(s.client().Lock(background, "a", WithLockDelay(time.Minute)))
	s.endSessionOf("a")
	expectError(t, errorOf(s.client().TryLock(background, "a")), ErrHeld)
}

func TestDroppedGrantIsReportedWhileItsContextIsInUse(t *testing.T) {
	w := blockedWriter{make(chan struct{}, 10), make(chan struct{})}
	close(w.proceed)
	c := newServer(t).client(WithLogger(slog.New(slog.NewTextHandler(w, nil))))
	ctx := must(c.Lock(background, "a")).Context()
	eventually(t, "it is reported", func() bool { runtime.GC(); return len(w.entered) > 0 })
	expect(t, ctx.Err(), nil)
}

func TestLeaderCampaignsAgainAfterARecall(t *testing.T) {
	s, terms := newServer(t), 0
	expect(t, s.client().Lead(background, "a", func(ctx context.Context, grant *Grant) error {
		if terms++; terms == 1 {
			s.call("POST", "locks/a/recall", `{"within":3600,"reason":"upgrade"}`, nil)
			receive(t, ctx.Done())
			expect(t, grant.Recalled().Why == "upgrade" && grant.Recalled().Within > time.Minute, true)
		}
		return nil
	}), nil)
	expect(t, terms, 2)
}

func TestCampaignOutlastsARedirectAtWhichALockGivesUp(t *testing.T) {
	s, isUp, elected := newServer(t), make(chan struct{}), make(chan error)
	c := s.client(WithConnectTimeout(0), WithURL(s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if hasHappened(isUp) {
			next.ServeHTTP(w, r)
		} else {
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	})))
	go func() { elected <- c.Lead(background, "a", func(context.Context, *Grant) error { return nil }) }()
	for range 2 {
		err := receive(t, startLock(background, c, "b")).err
		expect(t, expectError(t, err, ErrUnavailable).Code, "http_302")
		expectText(t, err, "Location: /login")
	}
	close(isUp)
	expect(t, receive(t, elected), nil)
}

func TestLeadersAreFollowedAcrossARestartUntilClose(t *testing.T) {
	s := newServer(t)
	const name = "größe ?/acquire"
	c, observer := s.client(), s.client()
	leaders, stop := iter.Pull2(observer.Leaders(timeout(t, eventDelayMax), name))
	defer stop()
	next := func() (*Holder, error) { leader, err, _ := leaders(); return leader, err }
	expect(t, must(next()), nil)
	grant := must(c.Lock(background, name, WithNote("first")))
	expect(t, *must(next()), Holder{Name: name, Note: "first", Session: "s-1", Token: grant.Token()})
	expect(t, must(observer.Leader(background, name)).Note, "first")
	s.kill()
	s.restart()
	expect(t, must(next()), nil)
	must(c.Lock(background, name, WithNote("second")))
	expect(t, must(next()).Note, "second")
	go observer.Close()
	expectError(t, errorOf(next()), ErrClosed)
}

func TestReadingTheLeaderReportsTheCauseOfItsContext(t *testing.T) {
	c := newServer(t).client()
	ctx, cancel := context.WithCancelCause(background)
	cancel(ErrLost)
	expectError(t, errorOf(c.Leader(ctx, "a")), ErrLost)
	for _, err := range c.Leaders(ctx, "a") {
		expectError(t, err, context.Canceled)
		expectError(t, err, ErrLost)
	}
}
