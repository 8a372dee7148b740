// Package driver has the settings and commands of the drivers that use go-redis.
package driver

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Library executes the commands. False means that the lock is held by another client, or lost.
type Library interface {
	Acquire(ttl time.Duration, names []string) (bool, error)
	Extend(ttl time.Duration) (bool, error)
	Release() (bool, error)
	Example() (bool, error)
}

var lines = bufio.NewScanner(os.Stdin)

// Connect returns a client for the addresses in the environment.
func Connect() *redis.Client {
	addresses, password := strings.Split(os.Getenv("REDIS_ADDRESSES"), ","), os.Getenv("REDIS_PASSWORD")
	if master := os.Getenv("REDIS_MASTER"); master != "" {
		options := redis.FailoverOptions{MasterName: master, SentinelAddrs: addresses, Password: password}
		if os.Getenv("REDIS_DETECTS_SILENCE") != "" {
			// The client leaves a Sentinel only if all its attempts there end within one dial.
			options.ReadTimeout, options.DialTimeout = time.Second, 15*time.Second
		}
		return redis.NewFailoverClient(&options)
	}
	return redis.NewClient(&redis.Options{Addr: addresses[0], Password: password})
}

// Work returns when the test sends a line.
func Work() {
	fmt.Println("working")
	lines.Scan()
}

// Serve executes commands until the input ends.
func Serve(library Library) {
	for lines.Scan() {
		switch words := strings.Fields(lines.Text()); words[0] {
		case "acquire":
			ok, err := library.Acquire(parseTTL(words[1]), words[2:])
			reply(ok, err, "granted", "held")
		case "extend":
			ok, err := library.Extend(parseTTL(words[1]))
			reply(ok, err, "extended", "lost")
		case "release":
			ok, err := library.Release()
			reply(ok, err, "released", "lost")
		case "example":
			ok, err := library.Example()
			reply(ok, err, "done", "lost")
		}
	}
}

func parseTTL(text string) time.Duration {
	milliseconds, err := strconv.Atoi(text)
	if err != nil {
		panic(err)
	}
	return time.Duration(milliseconds) * time.Millisecond
}

func reply(ok bool, err error, success, refusal string) {
	switch {
	case err != nil:
		var cause redis.Error
		errors.As(err, &cause)
		fmt.Printf("error %T %q\n", cause, err)
	case ok:
		fmt.Println(success)
	default:
		fmt.Println(refusal)
	}
}
