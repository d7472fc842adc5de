// Package anonymous looks after the volumes that have no name in a Compose file, including those that images declare.
//
// The runner records them, and turns one into an old copy when its instance leaves the node. This package notices the
// first write to one, which makes it data (writes.go), reports them, and passes one to an instance's next container
// after a move or a restore. It deletes only old copies that have no written files.
//
// Those of a protected service stop being anonymous. One below the protected data is enclosed in it; see runner.Keeper.
// Any other becomes a named volume; see adopt.go.
package anonymous
