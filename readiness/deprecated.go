package readiness

import "time"

// Thresholds holds the limits of the checks.
//
// Deprecated: The limits are not configurable.
type Thresholds struct {
	LoadWarn, InodesWarn, TemperatureWarn        float64
	MemorySize, MemoryJoin, MemoryWarn           uint64
	DataJoin, DataWarn, PodmanJoin, PodmanWarn   uint64
	LoadPressure, MemoryPressure                 Band
	DataPressure, PodmanPressure, InodesPressure Band
	FsyncWarn, ClockSkew, ClockHorizon           time.Duration
}

// DefaultThresholds returns the default limits of the last release in which they were configurable.
//
// Deprecated: The limits are not configurable.
func DefaultThresholds() Thresholds {
	return Thresholds{
		LoadWarn:        2,
		LoadPressure:    Band{Enter: 32, Leave: 16},
		MemorySize:      384 * MiB,
		MemoryJoin:      64 * MiB,
		MemoryWarn:      128 * MiB,
		MemoryPressure:  Band{Enter: 32 * MiB, Leave: 48 * MiB},
		DataJoin:        256 * MiB,
		DataWarn:        1024 * MiB,
		DataPressure:    Band{Enter: 128 * MiB, Leave: 192 * MiB},
		PodmanJoin:      512 * MiB,
		PodmanWarn:      2048 * MiB,
		PodmanPressure:  Band{Enter: 256 * MiB, Leave: 384 * MiB},
		InodesWarn:      10,
		InodesPressure:  Band{Enter: 2, Leave: 4},
		FsyncWarn:       50 * time.Millisecond,
		ClockSkew:       5 * time.Minute,
		ClockHorizon:    10 * 365 * 24 * time.Hour,
		TemperatureWarn: 80,
	}
}
