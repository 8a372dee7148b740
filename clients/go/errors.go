package tenure

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"
)

// The kinds of errors, for [errors.Is]. For the first three, [errors.As] finds an [*Error] with details.
var (
	// ErrHeld means that others have the lock. [Error.Holders] lists them.
	ErrHeld = errors.New("the lock is held")
	// ErrDeadlock means that holders would wait for each other, as in [Error.Cycle]. Unlock and begin again.
	ErrDeadlock = errors.New("deadlock")
	// ErrLost means that others can have the lock, so the work must stop. [Error.Reason] tells why.
	ErrLost = errors.New("the lock is lost")
	// ErrUnavailable means that no server has executed the request in time.
	ErrUnavailable = errors.New("no server is available")
	// ErrUnknown means that a server may have executed the request. The client frees the lock in the background.
	ErrUnknown = errors.New("the outcome is unknown")
	// ErrClosed means that [Client.Close] was called. A grant that it has ended is also [ErrLost].
	ErrClosed = errors.New("the client is closed")
)

var kinds = map[string]error{
	"held": ErrHeld, "timed_out": ErrHeld, "deadlock": ErrDeadlock, "lost": ErrLost, "session_ended": ErrLost,
}

// Error is a rejected request or the loss of a lock.
type Error struct {
	// Code is that of the HTTP API, such as "held" or "forbidden"; for an error page of a proxy, "http_" and the
	// status. Detail describes the error for people.
	Code, Detail string
	// Holders have the lock, after [ErrHeld]. Cycle has those that wait for each other, after [ErrDeadlock].
	Holders, Cycle []Holder
	// Reason is the cause of [ErrLost]: "unreachable" if no server has renewed the lock in time, "closed", or a
	// reason of the HTTP API such as "broken". By and Why are the key and the explanation of an operator.
	Reason, By, Why string
}

// Holder describes a grant of any client.
type Holder struct {
	// Note is that of [WithNote], and Session an ID. In a cycle, Name is the lock that the holder has.
	Note, Session, Name string
	Token               uint64 // not in a cycle
	WaitsFor            string `json:"waits_for"` // in a cycle, the lock that it waits for
}

// Error returns the detail and the code.
func (e *Error) Error() string { return e.Detail + " (" + e.Code + ")" }

// Unwrap returns the kind of the error, such as [ErrHeld], or nil.
func (e *Error) Unwrap() error { return kinds[e.Code] }

// describeDeadlock names the programs in the body of a rejection with a cycle.
func describeDeadlock(body []byte) string {
	var rejection struct {
		Cycle []struct {
			Holder
			Owner string
		}
	}
	_ = json.Unmarshal(body, &rejection) // The caller has read a cycle from it.
	var steps []string
	for _, member := range rejection.Cycle {
		steps = append(steps, cmp.Or(member.Note, member.Owner)+" has "+member.Name+" and waits for "+member.WaitsFor)
	}
	return strings.Join(steps, ", ")
}

func newLoss(reason, by, why string) *Error {
	return &Error{Code: "lost", Detail: "the lock is lost: " + reason, Reason: reason, By: by, Why: why}
}

// require returns an error with the message, unless the condition is true.
func require(condition bool, message string) error {
	if condition {
		return nil
	}
	return errors.New(message)
}
