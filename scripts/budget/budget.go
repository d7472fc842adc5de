package budget

// Work on a node.
const (
	// RegistryConfigParses is how often a node parses registries.conf again while it is unchanged.
	RegistryConfigParses = 0
	// FirstStartConntrackDumps is how often an instance's first start dumps the conntrack table, if no rule changes.
	FirstStartConntrackDumps = 0
	// PodmanCallsPerStart is the number of calls to Podman that lead to the start of one container.
	PodmanCallsPerStart = 7
	// SyncsPerSavedPlan is the number of syncs with which a node saves a changed plan.
	SyncsPerSavedPlan = 1
)
