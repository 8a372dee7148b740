package main

import (
	"strings"
	"testing"
	"time"
)

// In these histories, times are milliseconds. A call takes 10, the TTL is 100, and the grace 50.
const (
	millisecond = 1000
	noReply     = "?"
	notExecuted = "!"
)

var (
	annSets     = redis(0, "SET NX:a:ann", "OK")
	annSetsBoth = redis(0, "acquire all:ab:ann", "2")
	annHasFive  = token(15, "ann", 5)
)

var redisCases = []falsification{
	{"second holder", []call{annSets}, redis(20, "SET NX:a:bob", ""), redis(20, "SET NX:a:bob", "OK")},
	{"refusal of a missing key", nil, redis(20, "SET NX:a:bob", notExecuted), redis(20, "SET NX:a:bob", "")},
	{"stale value", []call{annSets, redis(20, "SET GET:a:bob", "ann")}, redis(25, "GET:a:", "ann"), redis(40, "GET:a:", "ann")},

	{"early expiry", []call{annSets}, redis(95, "GET:a:", ""), redis(85, "GET:a:", "")},
	{"early expiry during a slow call", []call{annSets, slow(redis(20, "GET:a:", ""))}, redis(95, "GET:a:", ""), redis(85, "GET:a:", "")},
	{"no expiry", []call{annSets}, redis(155, "GET:a:", "ann"), redis(165, "GET:a:", "ann")},
	{"return after expiry", []call{annSets, redis(100, "GET:a:", "")}, redis(120, "extend own:a:ann", "0"), redis(120, "extend own:a:ann", "1")},
	{"expiry without a TTL", []call{redis(0, "MSETNX:ab:ann", "1")}, redis(900, "EXISTS:ab:", "2"), redis(900, "EXISTS:ab:", "1")},
	{"forgotten extension", []call{annSetsBoth, redis(50, "extend own:abc:ann", "2")}, redis(145, "GET:b:", ""), redis(120, "GET:b:", "")},
	{"common TTL", []call{annSetsBoth, redis(80, "PEXPIRE:a:", "1")}, redis(165, "MGET:ab:", "ann,"), redis(165, "MGET:ab:", "ann,ann")},

	{"second token of a holder", []call{annSets, annHasFive, redis(30, "SET XX:a:ann", "OK")}, token(50, "ann", 5), token(50, "ann", 6)},
	{"token of the replaced holder", []call{annSets, annHasFive, redis(30, "SET XX:a:bob", "OK")}, token(50, "bob", 6), token(50, "bob", 5)},
	{"token of the expired grant", []call{annSets, annHasFive, redis(120, "SET NX:a:ann", "OK")}, token(140, "ann", 6), token(140, "ann", 5)},
	{"token of another value", []call{annSets}, token(20, "ann", 5), token(20, "bob", 5)},

	{"half an acquire", []call{annSetsBoth}, redis(0, "MGET:ab:", ","), redis(0, "MGET:ab:", "ann,")},
	{"half a deletion", []call{annSetsBoth, slow(redis(20, "DEL:ab:", "2")), redis(30, "GET:a:", "")}, redis(50, "GET:b:", ""), redis(50, "GET:b:", "ann")},
	{"half a transaction", []call{annSets, redis(20, "DEL:a:;SET NX:b:ann", "1;OK")}, redis(20, "EXISTS:ab:", "1"), redis(20, "EXISTS:ab:", "0")},
	{"refused acquire is seen", []call{annSets, redis(20, "MSETNX:ba:bob", "0")}, redis(20, "GET:b:", ""), redis(20, "GET:b:", "bob")},
	{"skipped slot", []call{annSets}, redis(20, "acquire any:abc:bob", "2"), redis(20, "acquire any:abc:bob", "3")},
	{"second slot", []call{redis(0, "acquire any once:ab:ann", "1")}, redis(0, "acquire any once:ba:ann", "0"), redis(0, "acquire any once:ba:ann", "1")},
	{"write skew", []call{redis(0, "acquire first alone:ab:ann", "OK")}, redis(0, "acquire first alone:ba:bob", ""), redis(0, "acquire first alone:ba:bob", "OK")},

	{"rejected deletion", []call{annSets, redis(50, "GET:a:", "")}, redis(20, "DEL:a:", noReply), redis(20, "DEL:a:", notExecuted)},
	{"write before its call", []call{redis(20, "GET:a:", "ann")}, redis(25, "SET NX:a:ann", noReply), redis(35, "SET NX:a:ann", noReply)},
	{"late release of another value", []call{annSets, redis(50, "GET:a:", "")}, redis(20, "release own:ab:ann", noReply), redis(20, "release own:ab:bob", noReply)},
	{
		"keys change at their own times", []call{redis(20, "MGET:abc:", ",ann,"), redis(40, "MGET:abc:", "ann,ann,")},
		redis(0, "MSETNX:abc:ann", noReply), slow(redis(0, "MSETNX:abc:ann", "1")),
	},
	{"late call is executed twice", []call{redis(0, "SET NX:a:ann", noReply), redis(20, "DEL:a:", "1")}, redis(40, "GET:a:", ""), redis(40, "GET:a:", "ann")},
	{
		"late release of a later grant",
		[]call{annSets, redis(40, "release all:a:ann", "1"), redis(60, "SET NX:a:ann", "OK"), redis(80, "GET:a:", "")},
		fenced(redis(20, "release all:a:ann", noReply), 65), fenced(redis(20, "release all:a:ann", noReply), 55),
	},
}

func TestOnlyFalsifiedRedisHistoriesAreRejected(t *testing.T) {
	rejectOnlyFalsified(t, redisCases)
}

// A violation at the end makes Porcupine try all orders.
func TestManyCallsWithoutAReplyAreDecided(t *testing.T) {
	var calls []call
	for sent := range int64(4) {
		for _, text := range []string{"acquire all:abc:ann", "extend own:abc:ann", "DEL:abc:"} {
			calls = append(calls, redis(sent, text, noReply))
		}
	}
	for round := range int64(50) {
		sent := 20 * round
		calls = append(calls, redis(sent, "acquire any:abc:bob", "1"), redis(sent, "release own:abc:bob", "1"), redis(sent, "EXISTS:abc:", "0"))
	}
	calls = append(calls, redis(1000, "GET:a:", "bob"))
	if violations, err := check(partitions(calls), nil, t.TempDir(), time.Minute); len(violations) != 1 {
		t.Errorf("got %q, %v", violations, err)
	}
}

func TestUnknownRedisCommandIsInvalid(t *testing.T) {
	for text, expected := range map[string]bool{"GET:a:": true, "other:a:": false, "GET:d:": false, "GET::": false} {
		if redis(0, text, "").isValid() != expected {
			t.Error(text)
		}
	}
}

// redis takes commands as NAME:KEYS:VALUE. Semicolons separate those of a transaction, and their replies.
func redis(sent int64, commands, replies string) call {
	operation := variant{"Redis", fields{Group: "g", Grace: 50 * millisecond}}
	for text := range strings.SplitSeq(commands, ";") {
		parts := strings.Split(text, ":")
		command := redisCommand{Name: parts[0], Value: parts[2], TTL: 100 * millisecond}
		for _, letter := range parts[1] {
			command.Keys = append(command.Keys, int(letter-'a'))
		}
		operation.Commands = append(operation.Commands, command)
	}
	answer, isFailure := map[string]variant{noReply: unknown, notExecuted: unavailable}[replies]
	if !isFailure {
		answer = variant{"Replied", fields{Replies: strings.Split(replies, ";")}}
	}
	return call{Sent: sent * millisecond, Ended: (sent + 10) * millisecond, Operation: operation, Answer: answer}
}

func token(sent int64, value string, token int64) call {
	c := redis(sent, "TENURE.TOKEN:a:"+value, "OK")
	c.Answer.Token = token
	return c
}

func slow(c call) call {
	c.Ended += 500 * millisecond
	return c
}

func fenced(c call, at int64) call {
	c.Answer.Fence = at * millisecond
	return c
}
