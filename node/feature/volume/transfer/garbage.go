package transfer

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// maxGarbage is the number of bytes that the privileged command allocates between collections.
const maxGarbage = 3 << 20

// LimitGarbage keeps the heap of the process within maxGarbage of its live data. By default, the list of a capture's files
// would take twice its size. Collections stay cheap, because that list has few pointers.
func LimitGarbage() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	percent := 100 * maxGarbage / max(live[0].Value.Uint64(), 1)
	debug.SetGCPercent(int(min(max(percent, 5), 100)))
	runtime.AddCleanup(new([64]byte), func(struct{}) { LimitGarbage() }, struct{}{}) // after the next collection
}
