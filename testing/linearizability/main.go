// Linearizability checks a history of locks, semaphores, rows and Redis keys with Porcupine. See docs/design/testing.md.
//
// It prints a line for each lock or row that is not linearizable, and saves a picture of it next to the history. The exit
// status is then 1. It is 2 if the history cannot be read, or was not decided in time.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	statusViolated  = 1
	statusUndecided = 2
)

func main() {
	timeout := flag.Duration("timeout", 30*time.Second, "time limit for each lock and row")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: linearizability [-timeout DURATION] HISTORY")
		os.Exit(statusUndecided)
	}
	violations, err := checkFile(flag.Arg(0), *timeout)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(statusUndecided)
	}
	for _, violation := range violations {
		fmt.Println(violation)
	}
	if len(violations) > 0 {
		os.Exit(statusViolated)
	}
}

func checkFile(path string, timeout time.Duration) ([]string, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	h, err := readHistory(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if limits := findDatabase(h.events); limits != nil {
		h.calls = limits.weaken(h.calls)
	}
	return check(partitions(h.calls), h.events, filepath.Dir(path), timeout)
}
