package tenure

// Situations in which users of redsync and of etcd's concurrency package have had trouble.

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func TestLockOutlivesTheContextOfItsCallAndIsStillReleased(t *testing.T) {
	s := newServer(t)
	type key struct{}
	ctx, cancel := context.WithTimeout(context.WithValue(background, key{}, "value"), time.Hour)
	grant := must(s.client().Lock(ctx, "a"))
	cancel()
	_, hasDeadline := grant.Context().Deadline()
	expect(t, hasDeadline, false)
	expect(t, grant.Context().Err(), nil)
	expect(t, grant.Context().Value(key{}), "value")
	expect(t, grant.Unlock(), nil)
	expect(t, len(s.view("a").Holders), 0)
}

func TestWorkLongerThanTheTTLKeepsItsLock(t *testing.T) {
	s := newServer(t)
	grant := must(s.client(WithSessionTTL(3*time.Second), WithGrace(0)).Lock(background, "a"))
	expectError(t, errorOf(s.client().Lock(background, "a", WithWait(3500*time.Millisecond))), ErrHeld)
	expect(t, grant.Unlock(), nil)
}

func TestUnlockAfterALossReportsTheLossAndSparesTheNextHolder(t *testing.T) {
	s := newServer(t)
	grant := must(s.client(WithSessionTTL(time.Hour)).Lock(background, "a"))
	s.breakLock("a")
	next := must(s.client().Lock(background, "a"))
	loss := expectError(t, grant.Unlock(), ErrLost)
	expect(t, loss.Reason+" "+loss.Why, "broken maintenance")
	expect(t, s.view("a").Holders[0].Token, next.Token())
}

func TestHeldLockIsToldApartFromAnUnreachableServer(t *testing.T) {
	s := newServer(t)
	grant := must(s.client().Lock(background, "a", WithNote("settlement")))
	rival := s.client()
	holder := expectError(t, errorOf(rival.TryLock(background, "a")), ErrHeld).Holders[0]
	expect(t, holder, Holder{Note: "settlement", Session: "s-1", Token: grant.Token()})

	refused := s.client(WithURL(refusingURL(t)), WithConnectTimeout(0))
	// After a stall of this process, the cause can be a timeout.
	eventually(t, "the error names the refusal", func() bool {
		err := errorOf(refused.TryLock(background, "a"))
		expectError(t, err, ErrUnavailable)
		expect(t, errors.Is(err, ErrHeld), false)
		return errors.Is(err, syscall.ECONNREFUSED)
	})
}

func TestGoroutinesOfOneClientExcludeEachOther(t *testing.T) {
	c := newServer(t).client()
	var last atomic.Uint64
	var inside atomic.Int32
	var group sync.WaitGroup
	for range 100 {
		group.Add(1)
		go func() {
			defer group.Done()
			grant := must(c.Lock(background, "a"))
			defer grant.Unlock()
			defer inside.Add(-1)
			if inside.Add(1) != 1 || last.Swap(grant.Token()) >= grant.Token() {
				t.Error("two holders, or a token that has not risen")
			}
			runtime.Gosched()
		}()
	}
	group.Wait()
}

func TestHolderLearnsOfTheLossWhenTheServerIsSilent(t *testing.T) {
	s := newServer(t)
	grant := must(s.client(WithSessionTTL(2*time.Second)).Lock(background, "a"))
	s.silence()
	defer s.process.Process.Signal(syscall.SIGCONT)
	receive(t, grant.Context().Done())
	expect(t, expectError(t, context.Cause(grant.Context()), ErrLost).Reason, "unreachable")
	expectError(t, grant.Unlock(), ErrLost)
}

func TestWaiterWhoseSessionHasEndedWaitsInANewOne(t *testing.T) {
	s := newServer(t)
	c, blocker := s.client(), must(s.client().Lock(background, "a"))
	other := must(c.Lock(background, "other"))
	waiter := startLock(background, c, "a")
	s.awaitQueue("a", 1)
	s.endSessionOf("other")
	receive(t, other.Context().Done())
	expect(t, expectError(t, other.Err(), ErrLost).Why, "maintenance")
	s.awaitQueue("a", 1)
	blocker.Unlock()
	result := receive(t, waiter)
	expect(t, result.err, nil)
	expect(t, s.view("a").Holders[0].Token, result.grant.Token())
}

func TestCloseReturnsWithoutAServer(t *testing.T) {
	s := newServer(t)
	c := s.client(WithConnectTimeout(2 * time.Second))
	expect(t, must(c.Lock(background, "a")).Unlock(), nil)
	s.silence()
	expectError(t, c.Close(), ErrUnknown)
}

func TestHolderAndWaiterOutlastARestartOfTheServer(t *testing.T) {
	s := newServer(t, "--durability=disk")
	holder := must(s.client(WithSessionTTL(time.Hour)).Lock(background, "a"))
	waiter := startLock(background, s.client(), "a")
	s.awaitQueue("a", 1)
	s.kill()
	s.restart()
	expect(t, holder.Unlock(), nil)
	expect(t, receive(t, waiter).err, nil)
}

func TestClosedClientLeavesNoGoroutinesConnectionsOrEntries(t *testing.T) {
	s := newSerialServer(t)
	before := countSockets(t)
	c := s.client()
	grant := must(c.Lock(background, "a"))
	context.AfterFunc(grant.Context(), func() { grant.Unlock() })
	var waiters []<-chan outcome
	for range 50 {
		waiters = append(waiters, startLock(background, c, "a"))
		must(c.Lock(background, "b")).Unlock()
	}
	s.awaitQueue("a", len(waiters))
	expect(t, inspect(c, func() int { return len(c.session.holdings) }), 1)
	expect(t, c.Close(), nil)
	for _, waiter := range waiters {
		expectError(t, receive(t, waiter).err, ErrClosed)
	}
	eventually(t, "nothing is left", func() bool {
		entries := inspect(c, func() int { return len(c.queues) + len(c.acquisitions) + len(c.holdings) })
		isRunning := hasGoroutineFrom("(*Client).startSessionLocked")
		return entries == 0 && !isRunning && len(c.transport.slots) == 0 && countSockets(t) <= before
	})
}
