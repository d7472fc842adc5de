// Package hostpath prevents containers from starting without the host files that they mount. Until a disk is mounted,
// its mount point is empty or missing, and anything that a container writes there is hidden once the disk is mounted.
//
// [Paths.Check] therefore rejects a path at or below an unmounted mount point that is listed in /etc/fstab or a systemd
// unit, or that held app data before. It also rejects a missing path that an instance has used before.
//
// A system call on a share or disk that hangs cannot be canceled. The daemon therefore touches users' paths through
// [Call] or [Work].
package hostpath
