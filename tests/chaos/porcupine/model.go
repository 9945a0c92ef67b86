package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// A database has a value for each numbered key; 0 means none. It is one object, and a transaction is one
// operation on it, so a linearizable history is strictly serializable.
type database [16]int64

// A row is a key and its value.
type row [2]int64

// A step works on the key Key, or on the keys of [Key, End).
type step struct {
	Op              string
	Key, End, Limit int
	Reverse         bool
	Value, Expected int64
	Result          []row // nil if the client got no result
}

// A call is a single call or a transaction. Its steps take effect at one moment.
type call struct {
	Client       int
	Kind         string
	Began, Ended int64
	Unknown      bool
	Steps        []step
}

func (db database) rows(start, end int) (rows []row) {
	for key := start; key < end; key++ {
		if db[key] != 0 {
			rows = append(rows, row{int64(key), db[key]})
		}
	}
	return rows
}

// run performs a step, and returns its correct result.
func (db *database) run(s step) (result []row) {
	switch s.Op {
	case "get":
		result = db.rows(s.Key, s.Key+1)
	case "scan":
		result = db.rows(s.Key, s.End)
		if s.Reverse {
			slices.Reverse(result)
		}
		if s.Limit > 0 {
			result = result[:min(s.Limit, len(result))]
		}
	case "put":
		db[s.Key] = s.Value
	case "delete":
		clear(db[s.Key:s.End])
	case "increment":
		db[s.Key]++
		result = db.rows(s.Key, s.Key+1)
	case "swap":
		result = db.rows(s.Key, s.Key+1)
		if db[s.Key] == s.Expected {
			db[s.Key] = s.Value
		}
	default:
		panic("unknown step: " + s.Op)
	}
	return result
}

func (s step) String() string {
	text := fmt.Sprintf("%s %d", s.Op, s.Key)
	if s.End > 0 {
		text += fmt.Sprintf("..%d", s.End-1)
	}
	if s.Reverse {
		text += " reverse"
	}
	if s.Limit > 0 {
		text += fmt.Sprintf(" limit %d", s.Limit)
	}
	if s.Value != 0 {
		text += fmt.Sprintf(" = %d", s.Value)
	}
	if s.Op == "swap" {
		text += fmt.Sprintf(" if %d", s.Expected)
	}
	if s.Result != nil {
		text += fmt.Sprint(" -> ", s.Result)
	}
	return text
}

var model = porcupine.Model{
	Init: func() any { return database{} },
	Step: func(state, input, _ any) (bool, any) {
		db, c := state.(database), input.(call)
		for _, s := range c.Steps {
			if correct := db.run(s); s.Result != nil && !slices.Equal(s.Result, correct) {
				return c.Unknown, state // a call with an unknown outcome may have failed
			}
		}
		return true, db
	},
	DescribeOperation: func(input, _ any) string {
		c := input.(call)
		var parts []string
		for _, s := range c.Steps {
			parts = append(parts, s.String())
		}
		if c.Unknown {
			parts = append(parts, "outcome unknown")
		}
		return c.Kind + ": " + strings.Join(parts, "; ")
	},
}
