// Package anonymous looks after the volumes that have no name in a Compose file, including those that images declare.
//
// The runner records them, and turns one into an old copy when its instance leaves the node. This package reports and
// limits those copies, and passes one to an instance's next container after a move or a restore. It also encloses a
// volume in the protected data above it; see runner.Keeper.
package anonymous
