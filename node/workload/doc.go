// Package workload defines the types that masters and nodes exchange: the Plan, which masters own, the Report, which
// nodes own, and the apps, services, instances and containers in them. Package placement decides where instances run.
//
// The package is pure: it does no I/O, starts no goroutines, and imports only topology, some of its own subpackages,
// and the standard library.
//
// # Where to start
//
//   - What the user deploys: [App], [Service], [ContainerSpec], [Hook], [Web] and [Rule]. [App.Validate] checks an app,
//     [App.HostAccess] finds its access to the board, and [App.Requires] names the format that nodes need for it.
//   - What an app uses: [Data], [KeptVolume], [File] and [Image].
//   - What a master sends to a node: [Plan], [Instance], [ClusterNetwork] and [Epoch].
//   - What a node sends to a master: [Report], [Heartbeat], [InstanceStatus] and [History].
//   - What the user sees: [AppStatus], [Alert], [Event] and [Health]. A [Text] marks what some users may not see.
//   - What parent and child clusters exchange: [ChildCluster] and [ClusterApp].
//
// # Other jobs
//
//   - [upgradeplan]: cluster upgrades.
//   - [backuprecord]: the cluster's backups.
//   - [streamproto]: streams for logs, exec and features.
//   - [metrics]: metrics endpoints and usage history.
//   - [inventory]: the versions of the apps' data.
//   - [keptproject]: the files that an app was deployed from.
//
// Put a new job in a subpackage.
package workload
