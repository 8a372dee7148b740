package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

// never is the time of something that has not happened. All times are microseconds on the clients' common clock.
const never int64 = math.MaxInt64

// A call is one attempt of a client, as testing/torture/src/history.rs defines it. Those of Redis clients are in
// redis_group.go.
type call struct {
	Client, Node      int
	Sent, Ended       int64
	Operation, Answer variant
	// The response says nothing certain about the state during the call.
	hasUncheckedState bool
	// The response shows the end of a session, whose grants are removed later.
	endsOnlySession bool
}

// An event is a fault, a change of the leader, or the kind of storage.
type event struct {
	At    int64
	Event json.RawMessage
}

// A variant is an operation or an answer: "Kind", or {"Kind": {fields}}.
type variant struct {
	kind string
	fields
}

type fields struct {
	Lock, Key, Request, Session, Code string
	Permits, Weight                   int
	Wait, Promised                    int64
	Token, Expects, Revision          int64
	Value                             rowValue
	Holders                           []holder
	// What the wait of a session reports.
	Granted, Lost []update
	// Those of Redis clients.
	Group        string
	Commands     []redisCommand
	Replies      []string
	Grace, Fence int64
}

// An update is a grant that a session has got or lost. A lost one has no request.
type update struct {
	Lock, Request string
	Token         int64
}

type holder struct {
	Request string
	Token   int64
}

type history struct {
	// In the order in which they were sent.
	calls  []call
	events []event
}

// An unknown kind is an error, so that a renamed one does not go unchecked.
var (
	operationKinds = []string{
		"Acquire", "Renew", "Release", "Cancel", "Inspect", "OpenSession", "KeepAlive", "Wait", "EndSession",
		"Write", "Read", "AllocateIds", "ReadChanges", "Redis",
	}
	answerKinds = []string{
		"Granted", "Waiting", "Prolonged", "Opened", "Done", "Holders", "Written", "Found", "Allocated", "Changes",
		"Updates", "Lost", "Refused", "Unavailable", "Unknown", "Unsent", "Invalid", "Replied",
	}
)

// readHistory reads a JSON object for each call and event.
func readHistory(input io.Reader) (history, error) {
	var h history
	decoder := json.NewDecoder(input)
	for number := 1; ; number++ {
		var line struct {
			call
			event
		}
		switch err := decoder.Decode(&line); {
		case err == io.EOF:
			slices.SortStableFunc(h.calls, func(a, b call) int { return cmp.Compare(a.Sent, b.Sent) })
			return h, nil
		case err != nil:
			return h, fmt.Errorf("line %d: %w", number, err)
		case line.Event != nil:
			h.events = append(h.events, line.event)
		case line.isValid():
			h.calls = append(h.calls, line.call)
		default:
			return h, fmt.Errorf("line %d is neither an event nor a known call", number)
		}
	}
}

func (v *variant) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		return json.Unmarshal(text, &v.kind)
	}
	var tagged map[string]fields
	if err := json.Unmarshal(text, &tagged); err != nil {
		return err
	}
	if len(tagged) != 1 {
		return errors.New("an operation or answer must have one kind")
	}
	for kind, fields := range tagged {
		*v = variant{kind, fields}
	}
	return nil
}

func (c call) isValid() bool {
	return slices.Contains(operationKinds, c.Operation.kind) && slices.Contains(answerKinds, c.Answer.kind) &&
		c.Sent <= c.Ended && (c.Operation.kind != "Acquire" || c.Operation.Weight > 0) &&
		(c.Operation.kind != "Redis" || c.Operation.Group != "") &&
		!slices.ContainsFunc(c.Operation.Commands, redisCommand.isInvalid)
}

// updatesAsCalls splits the response to a session's wait into a call about one lock for each update.
func (c call) updatesAsCalls() (parts []call) {
	add := func(u update, answer variant) {
		part := c
		part.Operation, part.Answer = variant{"Wait", fields{Lock: u.Lock, Request: u.Request, Token: u.Token}}, answer
		parts = append(parts, part)
	}
	for _, u := range c.Answer.Granted {
		add(u, variant{"Delivered", fields{Token: u.Token}})
	}
	for _, u := range c.Answer.Lost {
		add(u, variant{kind: "Lost"})
	}
	return parts
}

// isUnknown reports whether the call may have been executed, or may be at any later time.
func (c call) isUnknown() bool {
	return c.Answer.kind == "Unknown" || c.Answer.kind == "Invalid"
}

// isRejected reports whether the server has said that the call has no effect.
func (c call) isRejected() bool {
	return c.Answer.kind == "Unavailable" || c.Answer.kind == "Unsent" || c.Answer.kind == "Refused"
}

func (c call) String() string {
	return fmt.Sprintf("client %d at node %d, %.6f to %.6f s", c.Client, c.Node, seconds(c.Sent), seconds(c.Ended))
}

func seconds(microseconds int64) float64 {
	return float64(microseconds) / 1e6
}
