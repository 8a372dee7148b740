// Driver lets the conformance suite control the client, by the lines that docs/design/clients.md defines.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"tenure.invalid/tenure"
)

type driver struct {
	locks   *tenure.Client
	cancels map[string]context.CancelFunc
	grants  sync.Map
}

func main() {
	locks, err := tenure.New(tenure.WithSessionTTL(parseSeconds(os.Getenv("TENURE_TTL"))))
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	d := &driver{locks: locks, cancels: map[string]context.CancelFunc{}}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		d.execute(words[0], words[1], words[2:])
	}
}

func (d *driver) execute(command, id string, arguments []string) {
	switch command {
	case "acquire":
		ctx, cancel := context.WithCancel(context.Background())
		d.cancels[id] = cancel
		go d.acquire(ctx, id, arguments[0], arguments[1])
	case "cancel":
		d.cancels[id]()
		fmt.Println("cancelled", id)
	case "check":
		if d.grant(id).Err() == nil {
			fmt.Println("valid", id)
		} else {
			fmt.Println("invalid", id)
		}
	case "release":
		go func() { reply("released", id, d.grant(id).Unlock()) }()
	case "close":
		reply("closed", id, d.locks.Close())
	default:
		log.Fatalf("unknown command %q", command)
	}
}

func (d *driver) acquire(ctx context.Context, id, name, wait string) {
	var options []tenure.LockOption
	if wait != "forever" {
		options = append(options, tenure.WithWait(parseSeconds(wait)))
	}
	grant, err := d.locks.Lock(ctx, name, options...)
	if err != nil {
		if ctx.Err() == nil {
			reply("", id, err)
		}
		return
	}
	if ctx.Err() != nil {
		grant.Unlock()
		return
	}
	d.grants.Store(id, grant)
	fmt.Println("granted", id, grant.Token())
	<-grant.Context().Done()
	var loss *tenure.Error
	if errors.As(context.Cause(grant.Context()), &loss) {
		fmt.Println("lost", id, loss.Reason)
	}
}

func (d *driver) grant(id string) *tenure.Grant {
	grant, _ := d.grants.Load(id)
	return grant.(*tenure.Grant)
}

func reply(success, id string, err error) {
	var rejection *tenure.Error
	switch {
	case err == nil:
		fmt.Println(success, id)
	case errors.Is(err, tenure.ErrHeld):
		fmt.Println("held", id)
	case errors.Is(err, tenure.ErrLost):
		fmt.Println("error", id, "lost")
	case errors.As(err, &rejection):
		fmt.Println("error", id, rejection.Code)
	default:
		log.Print(err)
		fmt.Println("error", id, "failed")
	}
}

func parseSeconds(text string) time.Duration {
	duration, err := time.ParseDuration(text + "s")
	if err != nil {
		log.Fatal(err)
	}
	return duration
}
