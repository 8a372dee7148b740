package main

import "fmt"

// A redisKey is a key of the Redis port whose TTL is longer than the history.
//
// "Get" finds its Text. Each write is a "Swap" From one value To another, which is "Done" or "Refused". The empty value is
// that of a missing key.
type redisKey struct {
	value string
	// When the call that has set the value was sent.
	since int64
	// The history has ended, and the calls that were never executed follow.
	isOver bool
}

// anyValue is the condition of a plain DEL.
const anyValue = "*"

// redisKeyPartition turns the calls about one key into steps. The history ends at last.
func redisKeyPartition(name string, calls []call, last int64) partition {
	end := func(redisKey) (redisKey, bool) { return redisKey{isOver: true}, true }
	steps := []step[redisKey]{{last + 1, last + 1, "end", call{}, end}}
	for _, c := range calls {
		o := c.Operation
		text := fmt.Sprintf("replace %q with %q", o.From, o.To)
		switch {
		case c.Answer.kind == "Found":
			text = fmt.Sprintf("read %q", c.Answer.Text)
			steps = append(steps, during(c, text, func(k redisKey) (redisKey, bool) { return k, k.value == c.Answer.Text }))
		case c.Answer.kind == "Done":
			steps = append(steps, during(c, text, func(k redisKey) (redisKey, bool) { return k.after(c), k.has(o.From) }))
		case c.Answer.kind == "Refused":
			steps = append(steps, during(c, "cannot "+text, func(k redisKey) (redisKey, bool) { return k, !k.has(o.From) }))
		case c.isUnknown() && o.From != o.To:
			steps = append(steps, step[redisKey]{c.Sent, last + 2, "perhaps " + text, c, abandoned(c)})
		}
	}
	return newPartition(name, redisKey{}, steps)
}

// abandoned is stricter than linearizability, which allows a call without a reply to take effect at any time. It must not
// change a value that was requested after its connection had ended.
func abandoned(c call) rule[redisKey] {
	return func(k redisKey) (redisKey, bool) {
		if k.isOver {
			return k, true
		}
		return k.after(c), k.has(c.Operation.From) && k.since <= c.Ended
	}
}

func (k redisKey) has(value string) bool {
	return k.value == value || value == anyValue && k.value != ""
}

func (k redisKey) after(c call) redisKey {
	switch c.Operation.To {
	case k.value:
		return k
	case "":
		return redisKey{}
	}
	return redisKey{value: c.Operation.To, since: c.Sent}
}

func (k redisKey) String() string {
	return fmt.Sprintf("%q", k.value)
}
