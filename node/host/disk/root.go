package disk

import "os"

// OpenIn is like root.OpenFile, but supports files above 2 GiB on 32-bit Linux, for which os.Root omits O_LARGEFILE.
func OpenIn(root *os.Root, name string, flag int, perm os.FileMode) (*os.File, error) {
	return root.OpenFile(name, flag|largeFile, perm)
}
