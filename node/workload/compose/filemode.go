package compose

import (
	"archive/tar"
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// keepMode gives a secret or config the mode of its file where that matters, because Docker Compose mounts the file
// itself. A private file stays private only if its reader is known: the deploying user's ID means nothing on a node.
func (s *service) keepMode(use *workload.SecretUse, file string) {
	info, err := s.folder.stat(file)
	dir, dirErr := s.folder.stat(s.dir)
	if err != nil || dirErr != nil || s.folder != "" { // an upload has no modes
		return
	}
	mode := uint32(info.Mode().Perm())
	f, _ := tar.FileInfoHeader(info, "") // nil for a socket, which is refused
	project, _ := tar.FileInfoHeader(dir, "")
	user, group, _ := strings.Cut(s.in.User, ":")
	uid, err := strconv.Atoi(user)
	numeric := err == nil && uid >= 0
	private := mode&0o004 == 0
	isPrivateKey := func(f File) bool { return f.Name == use.Name && bytes.Contains(f.Content, []byte("PRIVATE KEY")) }
	givenToContainerUser := func() bool { return f.Uid != project.Uid && (!numeric || uid == 0 || uid == f.Uid) }
	switch {
	case f == nil:
	case private && givenToContainerUser():
		use.UID = f.Uid
		use.GID = f.Gid
		use.Mode = mode
	case private && numeric:
		gid, _ := strconv.Atoi(cmp.Or(group, user)) // 0 for a name
		use.UID = uid
		use.GID = max(gid, 0)
		use.Mode = mode | 0o400
	case private && slices.ContainsFunc(s.files, isPrivateKey):
		s.warnAt(use.Target+" is readable for every user of the container, "+
			"so programs such as ssh and PostgreSQL refuse the key",
			"give the service a numeric user, or set uid and mode: 0400 for the file", "user")
	case mode&0o100 != 0:
		use.Mode = mode | 0o555
	}
}
