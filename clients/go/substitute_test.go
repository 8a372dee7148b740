package tenure_test

// These tests run with the substitute of tenuretest, and with the server that TestMain starts.

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

type fixture struct {
	*testing.T
	*tenure.Client
	breakLock func(name string)
}

func withBoth(t *testing.T, test func(context.Context, fixture)) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	t.Run("substitute", func(t *testing.T) {
		server := tenuretest.NewServer(t)
		test(ctx, fixture{t, server.Client(), server.Break})
	})
	t.Run("server", func(t *testing.T) {
		c, err := tenure.New(tenure.WithURL(os.Getenv("TENURE_URL") + "?prefix=" + t.Name()))
		f := fixture{T: t, Client: c}
		f.expect(err, nil)
		defer c.Close()
		f.breakLock = f.breakAtServer
		test(ctx, f)
	})
}

func (f fixture) breakAtServer(name string) {
	target := os.Getenv("TENURE_URL") + "/v1/locks/" + url.PathEscape(f.Name()+name) + "/break"
	request, err := http.NewRequest(http.MethodPost, target, strings.NewReader(`{"any":true,"reason":"test"}`))
	f.expect(err, nil)
	request.Header.Set("Authorization", "Bearer "+os.Getenv("TENURE_API_KEY"))
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	f.expect(err, nil)
	response.Body.Close()
}

func (f fixture) expect(got, want error) {
	f.Helper()
	if !errors.Is(got, want) {
		f.Fatalf("got %v, want %v", got, want)
	}
}

func (f fixture) hold(name string, options ...tenure.LockOption) *tenure.Grant {
	f.Helper()
	grant, err := f.TryLock(context.Background(), name, options...)
	f.expect(err, nil)
	return grant
}

func succeed(context.Context, *tenure.Grant) error { return nil }

func TestBothNameTheHolderOfABusyLock(t *testing.T) {
	withBoth(t, func(ctx context.Context, f fixture) {
		defer f.hold("a", tenure.WithNote("rival")).Unlock()
		for _, wait := range []time.Duration{0, time.Second} {
			var held *tenure.HeldError
			err := f.DoAll(ctx, []string{"a", "b"}, succeed, tenure.WithWait(wait))
			if !errors.As(err, &held) || held.Holders[0].Note != "rival" {
				f.Fatal(err)
			}
		}
	})
}

func TestBothStopTheJobOfALostLockAndRaiseTheToken(t *testing.T) {
	withBoth(t, func(ctx context.Context, f fixture) {
		f.expect(f.Do(ctx, "a", func(ctx context.Context, grant *tenure.Grant) error {
			f.breakLock("a")
			<-ctx.Done()
			f.expect(context.Cause(ctx), tenure.ErrLost)
			next := f.hold("a")
			if next.Token() <= grant.Token() {
				f.Error(next, "follows", grant)
			}
			return next.Unlock()
		}), tenure.ErrLost)
	})
}

func TestBothKeepTheSizeOfABusySemaphore(t *testing.T) {
	withBoth(t, func(ctx context.Context, f fixture) {
		first, second := f.hold("a", tenure.WithPermits(2)), f.hold("a", tenure.WithPermits(2))
		f.expect(f.Do(ctx, "a", succeed, tenure.WithPermits(2), tenure.WithWait(0)), tenure.ErrHeld)
		for _, other := range []tenure.LockOption{tenure.WithPermits(3), tenure.WithShared()} {
			var rejection *tenure.Error
			err := f.Do(ctx, "a", succeed, other, tenure.WithWait(0))
			if !errors.As(err, &rejection) || rejection.Code != "capacity_mismatch" {
				f.Error(err)
			}
		}
		f.expect(errors.Join(first.Unlock(), second.Unlock(), f.Do(ctx, "a", succeed, tenure.WithPermits(3))), nil)
	})
}

func TestBothServeManyCallersAtOnce(t *testing.T) {
	withBoth(t, func(ctx context.Context, f fixture) {
		var callers sync.WaitGroup
		for _, name := range strings.Repeat("abcdefghijklmnop", 4) {
			callers.Add(1)
			go func() {
				defer callers.Done()
				if err := f.Do(ctx, string(name), succeed); err != nil {
					f.Error(err)
				}
			}()
		}
		callers.Wait()
	})
}

func TestBothRunAJobOnceAndShowTheLeader(t *testing.T) {
	withBoth(t, func(ctx context.Context, f fixture) {
		for _, want := range []bool{true, false} {
			if hasRun, err := f.Once(ctx, "job", time.Hour, succeed); hasRun != want || err != nil {
				f.Fatal(hasRun, err)
			}
		}
		f.expect(f.Lead(ctx, "a", func(ctx context.Context, grant *tenure.Grant) error {
			leader, err := f.Leader(ctx, "a")
			if leader == nil || leader.Token != grant.Token() {
				f.Error(leader, "leads instead of", grant)
			}
			return err
		}), nil)
	})
}
