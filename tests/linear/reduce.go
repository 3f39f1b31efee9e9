package main

import "github.com/anishathalye/porcupine"

// reduce leaves out the operations on a register that cannot change the verdict. A fault makes all clients wait at once,
// and each operation that overlaps the others doubles Porcupine's search.
//
// A register has each version only once. So if the read of a state that returned first and the one that began last can be
// placed, so can all others. And a set without a reply had no effect if its version is known to have another value.
func reduce(history []porcupine.Operation) (reduced []porcupine.Operation) {
	firstReturn, lastCall, values := map[register]int64{}, map[register]int64{}, map[int]string{}
	for _, operation := range history {
		got := operation.Output.(result)
		if got.outcome == read || got.outcome == written {
			values[got.version] = got.value
		}
		if got.outcome == read {
			if first, isKnown := firstReturn[got.register]; !isKnown || operation.Return < first {
				firstReturn[got.register] = operation.Return
			}
			lastCall[got.register] = max(lastCall[got.register], operation.Call)
		}
	}

	for _, operation := range history {
		got, matters := operation.Output.(result), true
		switch got.outcome {
		case read:
			matters = operation.Return == firstReturn[got.register] || operation.Call == lastCall[got.register]
		case unknown:
			value, isKnown := values[operation.Input.(int)+1]
			matters = !isKnown || value == got.value
		}
		if matters {
			reduced = append(reduced, operation)
		}
	}
	return reduced
}
