// Command checker decides whether a namespace history is linearizable.
//
// Usage: checker HISTORY
//
// HISTORY has one call per line, as written by faultlab/history.py. Directories are independent and
// are checked one by one. For each one that fails, the checker prints a line and writes a
// visualization next to HISTORY. The exit code is 1 if any directory fails.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// The search is exponential in the worst case. A directory that exceeds this limit fails.
const searchTimeout = 2 * time.Minute

type call struct {
	Client    int
	Directory string
	Operation string   // create, rename, delete, stat or list
	Name      string   // the existing name that a rename, delete or stat refers to
	NewName   string   `json:"new_name"` // the name that a create or rename adds; never reused
	Outcome   string   // ok, absent, or unknown if the call failed
	Listing   []string // sorted
	Start     int64
	End       int64
}

// step applies a call to a directory, which is a sorted list of names. It reports whether the call's
// outcome is possible in that state.
func step(names []string, c call) (bool, []string) {
	if c.Operation == "list" {
		return c.Outcome == "ok" && slices.Equal(names, c.Listing), names
	}
	at, found := slices.BinarySearch(names, c.Name)
	if c.Operation != "create" && !found {
		return c.Outcome != "ok", names
	}
	if c.Outcome == "absent" {
		return false, names
	}
	next := slices.Clone(names)
	if c.Operation == "rename" || c.Operation == "delete" {
		next = slices.Delete(next, at, at+1)
	}
	if c.NewName != "" {
		next = append(next, c.NewName)
		slices.Sort(next)
	}
	return true, next
}

var model = porcupine.Model{
	Init:  func() any { return []string{} },
	Step:  func(state, input, _ any) (bool, any) { return step(state.([]string), input.(call)) },
	Equal: func(a, b any) bool { return slices.Equal(a.([]string), b.([]string)) },
	DescribeOperation: func(input, _ any) string {
		c := input.(call)
		return fmt.Sprintln(c.Operation, c.Name, c.NewName, "->", c.Outcome, c.Listing)
	},
}

// operations converts one directory's calls for Porcupine.
//
// A failed call may take effect at any later time, or never, so each one can double the search.
// Most can be left out: a read has no effect, and a name that does not appear in any listing was
// never added, because clients do not touch unacknowledged names and the history ends with a
// listing.
func operations(calls []call) []porcupine.Operation {
	listed := map[string]bool{}
	for _, c := range calls {
		for _, name := range c.Listing {
			listed[name] = true
		}
	}
	var result []porcupine.Operation
	for _, c := range calls {
		if c.Outcome == "unknown" {
			if c.Operation != "delete" && !listed[c.NewName] {
				continue
			}
			c.End = math.MaxInt64
		}
		result = append(result, porcupine.Operation{ClientId: c.Client, Input: c, Call: c.Start, Return: c.End})
	}
	return result
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: checker HISTORY")
	}
	file, err := os.Open(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	directories := map[string][]call{}
	for decoder := json.NewDecoder(file); decoder.More(); {
		var c call
		if err := decoder.Decode(&c); err != nil {
			log.Fatal(err)
		}
		directories[c.Directory] = append(directories[c.Directory], c)
	}

	status := 0
	for directory, calls := range directories {
		result, info := porcupine.CheckOperationsVerbose(model, operations(calls), searchTimeout)
		if result == porcupine.Ok {
			continue
		}
		status = 1
		verdict := "is not linearizable"
		if result == porcupine.Unknown {
			verdict = fmt.Sprint("could not be checked within ", searchTimeout)
		}
		page := filepath.Base(directory) + ".html"
		fmt.Printf("the history of %s %s; see %s\n", directory, verdict, page)
		if err := porcupine.VisualizePath(model, info, filepath.Join(filepath.Dir(os.Args[1]), page)); err != nil {
			log.Fatal(err)
		}
	}
	os.Exit(status)
}
