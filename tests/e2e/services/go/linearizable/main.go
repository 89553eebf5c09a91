// Checks a history of counters with Porcupine. Reads a JSON array of operations, and prints Ok, Illegal or Unknown.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// The search answers Unknown after this time.
const searchTime = time.Minute

// counters maps the key of each counter to its value.
type counters map[string]uint64

// An operation adds Step to some counters at one moment. A read has the step 0.
type operation struct {
	Step     uint64   `json:"step"`
	Results  counters `json:"results"`
	Called   int64    `json:"called"`
	Returned int64    `json:"returned"`
}

func apply(state, input, _ any) (bool, any) {
	next := maps.Clone(state.(counters))
	op := input.(operation)
	for key, result := range op.Results {
		next[key] += op.Step
		if next[key] != result {
			return false, state
		}
	}
	return true, next
}

func main() {
	var operations []operation
	if err := json.NewDecoder(os.Stdin).Decode(&operations); err != nil {
		log.Fatal(err)
	}
	history := make([]porcupine.Operation, len(operations))
	for index, op := range operations {
		history[index] = porcupine.Operation{Input: op, Call: op.Called, Return: op.Returned}
	}
	model := porcupine.Model{
		Init:  func() any { return counters{} },
		Step:  apply,
		Equal: func(one, other any) bool { return maps.Equal(one.(counters), other.(counters)) },
	}
	fmt.Println(porcupine.CheckOperationsTimeout(model, history, searchTime))
}
