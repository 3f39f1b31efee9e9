package main

import (
	"fmt"
	"math/rand"
	"testing"

	"github.com/anishathalye/porcupine"
)

// randomHistory has overlapping operations on a register that sometimes gives a stale reply, or goes back to an old state.
func randomHistory(random *rand.Rand) (history []porcupine.Operation) {
	now, states := register{}, []register{{}}
	for step := range int64(12) {
		operation := porcupine.Operation{Input: 0, Call: 30 + 10*step - random.Int63n(30), Return: 30 + 10*step + random.Int63n(30)}
		seen := now
		if random.Intn(10) == 0 {
			seen = states[random.Intn(len(states))]
		}

		got := result{read, seen}
		if random.Intn(2) == 0 {
			expected := max(0, now.version-random.Intn(2))
			operation.Input, got = expected, result{refused, register{-1, fmt.Sprint(step)}}
			if expected == seen.version {
				now = register{expected + 1, got.value}
				got, states = result{written, now}, append(states, now)
			}
			if random.Intn(3) == 0 {
				got.outcome, operation.Return = unknown, never
			}
		}
		operation.Output = got
		history = append(history, operation)
	}
	return history
}

func TestReduceKeepsTheVerdict(t *testing.T) {
	verdicts := map[bool]int{}
	for seed := range int64(20_000) {
		history := randomHistory(rand.New(rand.NewSource(seed)))
		reduced, verdict := reduce(history), porcupine.CheckOperations(model, history)
		if porcupine.CheckOperations(model, reduced) != verdict {
			t.Fatalf("seed %d: only the whole history has the verdict %v", seed, verdict)
		}
		if len(reduced) < len(history) {
			verdicts[verdict]++
		}
	}
	if verdicts[true] < 1000 || verdicts[false] < 1000 {
		t.Fatalf("too few histories with each verdict became shorter: %v", verdicts)
	}
}
