package main

import (
	"maps"
	"slices"
)

// A redisKey is one state that a key of the Redis port can be in.
type redisKey struct {
	value string
	// When the call was sent that has made this value the holder.
	since int64
	// The key expires between these times.
	expiryMin, expiryMax int64
	// The highest token that a client has seen, and whether it is that of this holder.
	token      int64
	isOwnToken bool
	// The state follows from an expiry or a late write that cannot have happened before this time.
	notBefore int64
}

// A redisWrite gives a key a value and a TTL, or deletes it.
type redisWrite struct {
	value string
	ttl   int64
}

// A lateCall has got no reply. It can write to each of its keys once, each at its own time.
type lateCall struct {
	call
	// What it can write to one key, by the value that it finds there.
	writes map[string][]redisWrite
}

// A callSet has a bit for each late call of a key.
type callSet uint64

// lateCallsMax is the size of a callSet. Further late calls explain nothing.
const lateCallsMax = 64

// candidates are the states of a key that agree with all replies so far. Each has the least sets of late calls that lead
// to it, in ascending order.
type candidates map[redisKey][]callSet

// until adds the states that expiry and late calls can lead to, and returns those that the call can find.
func (known candidates) until(c call, late []lateCall) candidates {
	type path struct {
		key  redisKey
		used callSet
	}
	var queue []path
	result := candidates{}
	reach := func(k redisKey, used callSet, notBefore int64) {
		if k.notBefore = max(k.notBefore, notBefore); k.notBefore <= c.Sent {
			k.notBefore = 0
		}
		if k.notBefore <= c.Ended && result.add(k, used) {
			queue = append(queue, path{k, used})
		}
	}
	for k, sets := range known {
		for _, used := range sets {
			reach(k, used, 0)
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		k, used := queue[0].key, queue[0].used
		if k.value != missing {
			reach(k.deleted(), used, k.expiryMin)
		}
		for index := range min(len(late), lateCallsMax) {
			if l, bit := &late[index], callSet(1)<<index; used&bit == 0 && l.canChange(k) {
				for _, w := range l.writes[k.value] {
					reach(k.after(w, l.Sent, never), used|bit, l.Sent)
				}
			}
		}
	}
	maps.DeleteFunc(result, func(k redisKey, _ []callSet) bool { return k.value != missing && k.expiryMax < c.Sent })
	return result
}

// add reports whether the state is new, or needs other late calls than before.
func (known candidates) add(k redisKey, used callSet) bool {
	if slices.ContainsFunc(known[k], func(other callSet) bool { return other&used == other }) {
		return false
	}
	known[k] = append(slices.DeleteFunc(known[k], func(other callSet) bool { return other&used == used }), used)
	slices.Sort(known[k])
	return true
}

func (known candidates) values() []string {
	var values []string
	for k := range known {
		values = append(values, k.value)
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// canChange is stricter than linearizability, which allows a call without a reply to take effect at any time. It must not
// change a grant that was requested after its Fence, if it has one.
func (l *lateCall) canChange(k redisKey) bool {
	return l.Answer.Fence == 0 || k.since <= l.Answer.Fence
}

// after returns the state after a write whose TTL begins between two times.
func (k redisKey) after(w redisWrite, from, to int64) redisKey {
	if w.value == missing {
		return k.deleted()
	}
	if w.value != k.value {
		k.value, k.since, k.isOwnToken = w.value, from, false
	}
	k.expiryMin, k.expiryMax = never, never
	if w.ttl > 0 {
		k.expiryMin, k.expiryMax = from+w.ttl-clockResolution, min(to, never-w.ttl)+w.ttl
	}
	return k
}

// clockResolution is that of servers, which count in milliseconds.
const clockResolution = 1000

func (k redisKey) deleted() redisKey {
	return redisKey{token: k.token, notBefore: k.notBefore}
}

// withToken reports whether the token is possible: a holder keeps its token, and the next has a higher one.
func (k redisKey) withToken(token int64) (redisKey, bool) {
	isPossible := k.isOwnToken && token == k.token || !k.isOwnToken && token > k.token
	k.token, k.isOwnToken = token, true
	return k, isPossible
}
