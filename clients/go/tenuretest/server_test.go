package tenuretest_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

var background = context.Background()

func lock(t *testing.T, c *tenure.Client, name string, options ...tenure.LockOption) *tenure.Grant {
	t.Helper()
	grant, err := c.TryLock(background, name, options...)
	expectError(t, err, nil)
	return grant
}

func expectError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func doNothing(context.Context, *tenure.Grant) error { return nil }

func TestClientCanHaveAnAuthority(t *testing.T) {
	c := tenuretest.NewServer(t).Client(tenure.WithTLS(&tls.Config{RootCAs: x509.NewCertPool()}))
	expectError(t, c.Do(background, "a", doNothing), nil)
}

func TestBreakEndsTheGrantAndServesTheWaiter(t *testing.T) {
	server := tenuretest.NewServer(t)
	grant, rival, served := lock(t, server.Client(), "a"), server.Client(), make(chan error)
	go func() { served <- rival.DoAll(background, []string{"b", "a"}, doNothing) }()
	server.AwaitWaiters("a", 1)
	server.Break("a")
	expectError(t, context.Cause(grant.Context()), tenure.ErrLost)
	expectError(t, <-served, nil)
	expectError(t, rival.Close(), nil)
}

func TestWaitersAreCancelledTogether(t *testing.T) {
	server := tenuretest.NewServer(t)
	client := server.Client()
	defer lock(t, client, "a").Unlock()
	ctx, cancel := context.WithCancel(background)
	for range 50 {
		go client.Lock(ctx, "a")
	}
	server.AwaitWaiters("a", 50)
	cancel()
	server.AwaitWaiters("a", 0)
}

func TestRecallLeavesTheLockToItsHolder(t *testing.T) {
	server := tenuretest.NewServer(t)
	grant := lock(t, server.Client(), "a")
	server.Recall("a", time.Minute)
	expectError(t, grant.Err(), tenure.ErrRecalled)
	if !server.IsHeld("a") || grant.Unlock() != nil || server.IsHeld("a") {
		t.Fatal("the lock was not held until its release")
	}
}

func TestHoldersAreLimitedByTheKindOfLock(t *testing.T) {
	c := tenuretest.NewServer(t).Client()
	for range 2 {
		lock(t, c, "shared", tenure.WithShared())
		lock(t, c, "semaphore", tenure.WithPermits(2))
	}
	expectError(t, c.Do(background, "shared", doNothing, tenure.WithWait(time.Millisecond)), tenure.ErrHeld)
	expectError(t, c.Do(background, "semaphore", doNothing, tenure.WithPermits(2), tenure.WithWait(0)), tenure.ErrHeld)
	for _, want := range []bool{true, false} {
		if hasRun, err := c.Once(background, "job", time.Hour, doNothing); hasRun != want || err != nil {
			t.Fatal(hasRun, err)
		}
	}
}

func TestScheduledJobHasRetriesRerunsAndPeriods(t *testing.T) {
	server := tenuretest.NewServer(t)
	c, daily := server.Client(), tenure.WithSchedule("@daily")
	fail := func(context.Context, *tenure.Grant) error { return errors.New("failure") }
	for range 3 {
		c.Once(background, "a/b", 0, fail, daily, tenure.WithRetries(1))
	}
	c.Once(background, "a/b", 0, doNothing, daily, tenure.WithRerun())
	server.EndPeriod("a/b")
	_, err := c.Once(background, "a/b", 0, func(context.Context, *tenure.Grant) error {
		server.Break("a/b")
		return nil
	}, daily)
	expectError(t, err, tenure.ErrLost)
	if outcomes := strings.Join(server.Outcomes("a/b"), " "); outcomes != "failed failed finished stopped" {
		t.Fatal(outcomes)
	}
}

func TestFirstDueStartWaitsUpToItsLimit(t *testing.T) {
	server, result := tenuretest.NewServer(t), make(chan error)
	c := server.Client()
	once := func(ctx context.Context, job tenure.Job, options ...tenure.LockOption) error {
		_, err := c.Once(ctx, "a", 0, job, append(options, tenure.WithSchedule("@daily"))...)
		return err
	}
	blocker, patient := lock(t, c, "a"), tenure.WithStartWait(time.Hour)
	expectError(t, once(background, nil), nil)
	expectError(t, once(background, nil, tenure.WithStartWait(time.Millisecond)), nil)

	ctx, cancel := context.WithCancel(background)
	go func() { result <- once(ctx, nil, patient) }()
	server.AwaitWaiters("a", 1)
	cancel()
	expectError(t, <-result, context.Canceled)
	server.AwaitWaiters("a", 0)

	go func() { result <- once(background, doNothing, patient) }()
	server.AwaitWaiters("a", 1)
	expectError(t, once(background, nil, patient), nil)
	expectError(t, errors.Join(blocker.Unlock(), <-result), nil)
	if outcomes := strings.Join(server.Outcomes("a"), " "); outcomes != "finished" {
		t.Fatal(outcomes)
	}
}

func TestRunsOfAPeriodHaveOneScheduledTime(t *testing.T) {
	c := tenuretest.NewServer(t).Client()
	var times []time.Time
	record := func(_ context.Context, grant *tenure.Grant) error {
		times = append(times, grant.ScheduledAt())
		return nil
	}
	for range 2 {
		c.Once(background, "a", 0, record, tenure.WithSchedule("@daily"), tenure.WithRerun())
	}
	c.Once(background, "b", time.Hour, record)
	if times[0].IsZero() || !times[1].Equal(times[0]) || !times[2].IsZero() {
		t.Fatal(times)
	}
}

func TestLeadersAreFollowed(t *testing.T) {
	c := tenuretest.NewServer(t).Client()
	grant := lock(t, c, "a/b")
	for leader, err := range c.Leaders(background, "a/b") {
		expectError(t, err, nil)
		if leader == nil {
			break
		}
		grant.Unlock()
	}
	expectError(t, grant.Err(), context.Canceled)
}
