// Package upgradeplan defines the records of a cluster upgrade: the [Upgrade] that masters keep, the [UpgradeOrder] in
// a node's plan, and the [UpgradeProgress] in its report. Package node/feature/upgrade carries them out.
package upgradeplan
