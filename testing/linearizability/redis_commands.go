package main

import (
	"slices"
	"strconv"
	"strings"
)

const (
	// groupSize is the number of keys that commands use together.
	groupSize = 3
	// missing is the value of a key that does not exist, and the reply nil.
	missing = ""
)

// A redisCommand is a command or script, as testing/redis-port/tests/histories.py sends it.
type redisCommand struct {
	Name string
	// Positions in the group.
	Keys  []int
	Value string
	// Zero means none.
	TTL int64
}

// An execution is what Redis does with the commands of one call.
type execution struct {
	values    [groupSize]string
	ttls      [groupSize]int64
	isWritten [groupSize]bool
	replies   []string
}

// Each returns its reply as text, with commas between the items of an array. Names in lower case are scripts.
var redisCommands = map[string]func(*execution, redisCommand) string{
	"GET":  (*execution).read,
	"MGET": (*execution).read,
	"TENURE.TOKEN": func(e *execution, c redisCommand) string {
		return okIfAny(len(e.having(c.Keys, c.Value)))
	},
	"EXISTS": func(e *execution, c redisCommand) string {
		return strconv.Itoa(len(e.existing(c.Keys)))
	},
	"SET NX": func(e *execution, c redisCommand) string {
		return okIfAny(e.set(e.having(c.Keys, missing), c))
	},
	"SET XX": func(e *execution, c redisCommand) string {
		return okIfAny(e.set(e.existing(c.Keys), c))
	},
	"SET GET": func(e *execution, c redisCommand) string {
		before := e.read(c)
		e.set(c.Keys, c)
		return before
	},
	"PEXPIRE": func(e *execution, c redisCommand) string {
		c.Value = e.values[c.Keys[0]]
		return strconv.Itoa(e.set(e.existing(c.Keys), c))
	},
	"DEL": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.delete(e.existing(c.Keys)))
	},
	"MSETNX": func(e *execution, c redisCommand) string {
		c.TTL = 0
		return strconv.Itoa(min(1, e.set(e.ifAllHave(c.Keys, missing), c)))
	},
	"acquire all": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.set(e.ifAllHave(c.Keys, missing), c))
	},
	"extend all": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.set(e.ifAllHave(c.Keys, c.Value), c))
	},
	"release all": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.delete(e.ifAllHave(c.Keys, c.Value)))
	},
	"extend own": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.set(e.having(c.Keys, c.Value), c))
	},
	"release own": func(e *execution, c redisCommand) string {
		return strconv.Itoa(e.delete(e.having(c.Keys, c.Value)))
	},
	"acquire any": (*execution).acquireAny,
	"acquire any once": func(e *execution, c redisCommand) string {
		if len(e.having(c.Keys, c.Value)) > 0 {
			return "0"
		}
		return e.acquireAny(c)
	},
	"acquire first alone": func(e *execution, c redisCommand) string {
		if len(e.existing(c.Keys)) > 0 {
			return missing
		}
		return okIfAny(e.set(c.Keys[:1], c))
	},
}

func execute(commands []redisCommand, values [groupSize]string) execution {
	e := execution{values: values}
	for _, c := range commands {
		e.replies = append(e.replies, redisCommands[c.Name](&e, c))
	}
	return e
}

func (c redisCommand) isInvalid() bool {
	return redisCommands[c.Name] == nil || len(c.Keys) == 0 || slices.Min(c.Keys) < 0 || slices.Max(c.Keys) >= groupSize
}

func (e *execution) read(c redisCommand) string {
	var values []string
	for _, key := range c.Keys {
		values = append(values, e.values[key])
	}
	return strings.Join(values, ",")
}

func (e *execution) acquireAny(c redisCommand) string {
	free := e.having(c.Keys, missing)
	if len(free) == 0 {
		return missing
	}
	e.set(free[:1], c)
	return strconv.Itoa(slices.Index(c.Keys, free[0]) + 1)
}

func (e *execution) set(keys []int, c redisCommand) int {
	for _, key := range keys {
		e.values[key], e.ttls[key], e.isWritten[key] = c.Value, c.TTL, true
	}
	return len(keys)
}

func (e *execution) delete(keys []int) int {
	return e.set(keys, redisCommand{Value: missing})
}

func (e *execution) having(keys []int, value string) []int {
	return slices.DeleteFunc(slices.Clone(keys), func(key int) bool { return e.values[key] != value })
}

func (e *execution) existing(keys []int) []int {
	return slices.DeleteFunc(slices.Clone(keys), func(key int) bool { return e.values[key] == missing })
}

func (e *execution) ifAllHave(keys []int, value string) []int {
	if len(e.having(keys, value)) < len(keys) {
		return nil
	}
	return keys
}

func okIfAny(count int) string {
	if count == 0 {
		return missing
	}
	return "OK"
}
