// Package rebalance is the built-in rule that spreads services again after nodes have come or gone. It only restarts
// services: the scheduler moves a restarted instance to an emptier node.
package rebalance
