package budget

// The stripped linux/amd64 binary, built with the Go version of go.mod. `make lint` checks these.
const (
	BinaryBytes   = 70_150_000
	BinaryModules = 145
	// InitBytes and InitAllocations are allocated before main, in every process. OwnInitBytes is the share of this module.
	InitBytes       = 5_050_000
	InitAllocations = 42_000
	OwnInitBytes    = 200_000
)

// Work on a master. Each limit is 5% above the measured value.
const (
	// PlanBytesPerApp is what one more app with two replicas adds to the plans of ten nodes, as JSON. SentBytesPerApp is
	// the same as they are sent. Both hold for 25 and for 250 apps.
	PlanBytesPerApp = 3_100
	SentBytesPerApp = 455
	// ScheduleAllocations100 and ScheduleAllocations1000 are for a schedule of so many running instances on ten nodes.
	ScheduleAllocations100  = 2_300
	ScheduleAllocations1000 = 21_000
)

// Work on a node.
const (
	// RegistryConfigParses is how often a node parses registries.conf again while it is unchanged.
	RegistryConfigParses = 0
	// FirstStartConntrackDumps is how often an instance's first start dumps the conntrack table, if no rule changes.
	FirstStartConntrackDumps = 0
	// PodmanCallsPerStart is the number of calls to Podman that lead to the start of an app's first container. Two of
	// them create its network.
	PodmanCallsPerStart = 8
	// ProxyAllocations is for one request to a website, including the HTTP server's.
	ProxyAllocations = 100
	// ProgressReports, plus ProgressReportsPerSecond, limit the reports that only show instances starting.
	ProgressReports          = 4
	ProgressReportsPerSecond = 1
	// SyncsPerSavedPlan is the number of syncs with which a node saves a changed plan: one for each of its two files.
	// With one, a release that reads the files in a fixed order could start from the older plan.
	SyncsPerSavedPlan = 2
	// BytesPerSavedPlan is what a node writes to save a changed plan of 1.5 KB.
	BytesPerSavedPlan = 8 << 10
	// MemoryLogsUnder is the tmpfs that holds containers' logs on a board with an SD card.
	MemoryLogsUnder = "/run/"
)
