// Package storage lists a node's disks, and moves its storage to another disk.
//
// The storage is the data directory, Podman's storage and the projects' files. Their paths never change: after a move,
// they are bind mounts of a directory on the disk. A move checks the disk, records its destination and reboots the node
// through package reboot. storage.sh copies the files during that boot, when nothing can write to them, and mounts them
// at every later one. It is a script so that it keeps working after a downgrade or an uninstallation.
package storage
