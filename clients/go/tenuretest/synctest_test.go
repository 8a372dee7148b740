//go:build go1.25

package tenuretest_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestOutageEndsTheGrantAGraceBeforeItsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := tenuretest.NewServer(t)
		c, start := server.Client(tenure.WithGrace(6*time.Second)), time.Now()
		grant := lock(t, c, "a")
		server.SetDown(true)
		<-grant.Context().Done()
		if took := time.Since(start); took != 9*time.Second {
			t.Errorf("the loss came after %v", took)
		}
		expectError(t, grant.Unlock(), tenure.ErrLost)
		// The release fails in the background. That would interrupt a request in flight, whose outcome is then unknown.
		synctest.Wait()
		expectError(t, c.Do(background, "b", doNothing, tenure.WithWait(time.Minute)), tenure.ErrUnavailable)
	})
}

func TestWaitLongerThanTheLimitOfARequestEndsOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, start := tenuretest.NewServer(t).Client(tenure.WithSessionTTL(time.Hour)), time.Now()
		defer lock(t, c, "a").Unlock()
		expectError(t, c.Do(background, "a", doNothing, tenure.WithWait(25*time.Hour)), tenure.ErrHeld)
		if took := time.Since(start); took != 25*time.Hour {
			t.Errorf("the wait took %v", took)
		}
	})
}

func TestEachKindOfGrantTellsItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tenuretest.NewServer(t).Client()
		var waited time.Duration
		job := func(_ context.Context, grant *tenure.Grant) error { waited = grant.Waited(); return nil }
		for i, call := range []func(){
			func() { c.Do(background, "a", job) },
			func() { c.DoAll(background, []string{"b", "a"}, job) },
			func() { c.Lead(background, "a", job) },
			func() {
				c.Once(background, "a", 0, job, tenure.WithSchedule("@daily"), tenure.WithStartWait(time.Hour))
			},
		} {
			blocker, want := lock(t, c, "a"), time.Duration(i+1)*time.Second
			time.AfterFunc(want, func() { blocker.Unlock() })
			if call(); waited != want {
				t.Errorf("got %v, want %v", waited, want)
			}
		}
	})
}

// A finalizer runs outside the bubble, where the use of a channel from inside is fatal.
func TestDroppedGrantDoesNotCrashABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock(t, tenuretest.NewServer(t).Client(), "a")
		runtime.GC()
		runtime.GC()
	})
}
