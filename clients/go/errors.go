package tenure

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// The kinds of errors, for [errors.Is].
var (
	// ErrHeld means that others have the lock. A [*HeldError] lists them.
	ErrHeld = errors.New("the lock is held")
	// ErrDeadlock means that holders would wait for each other, as a [*DeadlockError] shows. Unlock and begin again.
	ErrDeadlock = errors.New("deadlock")
	// ErrLost means that others can have the lock, so the work must stop. A [*LostError] tells why.
	ErrLost = errors.New("the lock is lost")
	// ErrRecalled means that an operator has asked for the release of the lock. See [RecallError].
	ErrRecalled = errors.New("the lock is recalled")
	// ErrUnavailable means that no server has executed the request in time.
	ErrUnavailable = errors.New("no server is available (it is safe to try again)")
	// ErrUnknown means that a server may have executed the request. The client frees the lock in the background.
	ErrUnknown = errors.New("the outcome is unknown (a server may have executed the request)")
	// ErrClosed means that [Client.Close] was called. A grant that outlasts its limit is also [ErrLost].
	ErrClosed = errors.New("the client is closed, because this program has called Close")
)

// Holder describes a grant of any client.
type Holder struct {
	// Note is that of [WithNote], and Session an ID. In a cycle and of a leader, Name is the lock that it has.
	Note, Session, Name string
	Token               uint64 // not in a cycle
	WaitsFor            string `json:"waits_for"` // in a cycle, the lock that it waits for
}

// HeldError has the details of [ErrHeld].
type HeldError struct {
	// Holders are those that the server has named last. A lock has none during a delay, as after [WithAtLeast].
	Holders []Holder
}

func (e *HeldError) Error() string {
	if len(e.Holders) == 0 {
		return ErrHeld.Error()
	}
	return fmt.Sprintf("%v by %s", ErrHeld, cmp.Or(e.Holders[0].Note, e.Holders[0].Session, "another client"))
}

func (e *HeldError) Unwrap() error { return ErrHeld }

// DeadlockError has the details of [ErrDeadlock].
type DeadlockError struct {
	// Cycle has the holders, each of which waits for the next.
	Cycle []Holder
}

func (e *DeadlockError) Error() string { return ErrDeadlock.Error() }

func (e *DeadlockError) Unwrap() error { return ErrDeadlock }

// LostError has the details of [ErrLost].
type LostError struct {
	// Reason is "unreachable" if no server has renewed the lock in time, "at_most", "closed", or a reason of the
	// HTTP API such as "broken". By and Why are the key and the explanation of an operator.
	Reason, By, Why string
}

var lossExplanations = map[string]string{
	"unreachable":   "no server has renewed it in time",
	"at_most":       "it was held longer than WithAtMost allows",
	"closed":        "the client was closed before Unlock",
	"broken":        "an operator has taken it away",
	"expired":       "it was not renewed in time",
	"session_ended": "the client's session has expired or was ended",
	"unknown":       "the server has no record of this grant",
}

func (e *LostError) Error() string {
	if explanation, ok := lossExplanations[e.Reason]; ok {
		return fmt.Sprintf("%v: %s: %s", ErrLost, e.Reason, explanation)
	}
	return fmt.Sprintf("%v: %s", ErrLost, e.Reason)
}

func (e *LostError) Unwrap() error { return ErrLost }

// RecallError has the details of [ErrRecalled].
type RecallError struct {
	// Within is the time that the holder had for the release when the notice arrived.
	Within time.Duration
	// By and Why are the key and the explanation of the operator.
	By, Why string
}

func (e *RecallError) Error() string {
	return fmt.Sprintf("%v: an operator asks for its release: %s", ErrRecalled, cmp.Or(e.Why, "no reason given"))
}

func (e *RecallError) Unwrap() error { return ErrRecalled }

// Error is an error with a code: a rejected request, or the end of a grant.
type Error struct {
	// Code is that of the HTTP API, such as "held" or "forbidden"; for a response that is not from Tenure, "http_"
	// and the status. Detail describes the error for people.
	Code, Detail string
	// Holders and Cycle are those of [HeldError] and [DeadlockError].
	Holders, Cycle []Holder
	// Reason, By and Why are those of [LostError].
	Reason, By, Why string

	status       int
	ended, limit string
	retryAfter   time.Duration
}

// Error returns the detail and the code.
func (e *Error) Error() string { return e.Detail + " (" + e.Code + ")" }

// Unwrap returns the error for the kind of the code, such as a [*HeldError], or nil.
func (e *Error) Unwrap() error {
	switch e.Code {
	case "held", "timed_out":
		return &HeldError{Holders: e.Holders}
	case "deadlock":
		return &DeadlockError{Cycle: e.Cycle}
	case "lost", "session_ended":
		return &LostError{Reason: e.Reason, By: e.By, Why: e.Why}
	case "closed":
		return ErrClosed
	default:
		return nil
	}
}

func newRejection(p *wire.Problem) *Error {
	return &Error{
		Code:       p.Code,
		Detail:     cmp.Or(describeCycle(p.Cycle), p.Detail, p.Title),
		Holders:    holdersOf(p.Holders),
		Cycle:      holdersOf(p.Cycle),
		Reason:     p.Reason,
		By:         p.By,
		Why:        p.Why,
		status:     p.Status,
		ended:      p.Ended,
		limit:      p.Limit,
		retryAfter: p.RetryAfter.Duration(),
	}
}

func newLoss(loss LostError) *Error {
	return &Error{Code: "lost", Detail: loss.Error(), Reason: loss.Reason, By: loss.By, Why: loss.Why}
}

func newTimeout(holders []Holder) *Error {
	return &Error{Code: "timed_out", Detail: (&HeldError{Holders: holders}).Error(), Holders: holders}
}

func holdersOf(entries []wire.Holder) []Holder {
	var holders []Holder
	for _, e := range entries {
		holder := Holder{Note: e.Note, Session: e.Session, Name: e.Name, Token: e.Token, WaitsFor: e.WaitsFor}
		holders = append(holders, holder)
	}
	return holders
}

func describeCycle(cycle []wire.Holder) string {
	var steps []string
	for _, member := range cycle {
		steps = append(steps, cmp.Or(member.Note, member.Owner)+" has "+member.Name+" and waits for "+member.WaitsFor)
	}
	return strings.Join(steps, ", ")
}

// detailsOf returns the first [*Error] in err, or an empty one.
func detailsOf(err error) *Error {
	details := &Error{}
	errors.As(err, &details)
	return details
}

func codeOf(err error) string { return detailsOf(err).Code }
