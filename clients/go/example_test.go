package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"tenure.invalid/tenure"
)

func Example() {
	locks, err := tenure.New()
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(context.Background(), "payments/42", func(ctx context.Context, grant *tenure.Grant) error {
		fmt.Println("settling", grant.Name()) // Real work stops when ctx ends, and sends grant.Token() with each write.
		return nil
	})
	if err != nil {
		log.Print(err)
	}
	// Output: settling payments/42
}

func ExampleClient_Lock() {
	locks, err := tenure.New()
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	grant, err := locks.Lock(context.Background(), "payments/42", tenure.WithNote("settlement"))
	if err != nil {
		log.Fatal(err)
	}
	defer grant.Unlock()

	var held *tenure.HeldError
	_, err = locks.TryLock(context.Background(), "payments/42")
	if errors.As(err, &held) {
		fmt.Println("held by", held.Holders[0].Note)
	}
	// Output: held by settlement
}

func ExampleClient_Once() {
	locks, err := tenure.New()
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	report := func(ctx context.Context, grant *tenure.Grant) error { return nil }
	fmt.Println(locks.Once(context.Background(), "nightly-report", 24*time.Hour, report))
	fmt.Println(locks.Once(context.Background(), "nightly-report", 24*time.Hour, report))
	// Output:
	// true <nil>
	// false <nil>
}

func ExampleClient_Lead() {
	locks, err := tenure.New()
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Lead(context.Background(), "scheduler", func(ctx context.Context, grant *tenure.Grant) error {
		fmt.Println("elected") // A real leader works until ctx ends.
		return nil
	}, tenure.WithNote("scheduler-1"))
	if err != nil {
		log.Fatal(err)
	}
	// Output: elected
}
