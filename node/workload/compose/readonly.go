package compose

import (
	"archive/tar"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
)

// uploadDirectory mounts a read-only directory of the project.
func (s *service) uploadDirectory(target, rel string) error {
	files := archive{dir: s.dir, rel: rel, hollow: s.space.nested(rel), adjust: normalize}
	name := s.archiveName(rel)
	s.announceReading(files)
	size, err := files.layeredSize()
	if err != nil {
		return err
	}
	if s.folder == "" { // an upload has no modes or times
		normalized := files
		files.adjust = s.reader()
		list, err := files.list()
		if err != nil {
			return err
		}
		// The name ignores times, so that another checkout of the same files replaces no container.
		name = s.uploadName(rel, list)
		hasSameFiles := func(secret string) bool {
			if strings.HasPrefix(secret, name+"-") {
				return true
			}
			private := workload.SecretUse{Name: name}.Private()
			return s.equalsMerged(secret, target, private, files) || !private && s.hasNormalized(secret, normalized)
		}
		if before, ok := s.space.uploaded(s.out.Name, target, workload.KindSecret); ok && hasSameFiles(before.Name) {
			s.useArchive(target, before.Name)
			return nil
		}
	}
	return s.uploadArchive(target, name, size, files)
}

// uploadLargeFile mounts a read-only file that is too large for a config. It travels as a directory with that one file.
func (s *service) uploadLargeFile(target, rel string) error {
	setOwner := s.reader()
	if s.folder != "" {
		setOwner = normalize
	}
	files := archive{dir: s.dir, rel: rel, adjust: func(h *tar.Header) {
		setOwner(h)
		h.Name = workload.SingleFileName
	}}
	size, err := files.layeredSize()
	if err != nil {
		return err
	}
	list, err := files.list()
	if err != nil {
		return err
	}
	name := s.uploadName(rel, list) + workload.SingleFileMark
	before, _ := s.space.uploaded(s.out.Name, target, workload.KindSecret)
	if strings.HasPrefix(before.Name, name+"-") {
		s.useArchive(target, before.Name)
		return nil
	}
	return s.uploadArchive(target, name, size, files)
}

// uploadArchive mounts files from a new secret, which lists their layers if they do not fit into it.
func (s *service) uploadArchive(target, name string, size int64, files archive) error {
	rel := files.rel
	content, err := files.secret()
	if errors.Is(err, errTooLarge) && s.space.Layers {
		name += workload.LayersMark
		content = []byte("{}")
		err = nil
		if !slices.ContainsFunc(s.layered, func(l Layered) bool { return l.Secret == name }) {
			image := workload.SecretUse{Name: name, Directory: true}.Layers(s.app.Name)
			s.layered = append(s.layered, Layered{written(rel), name, image, size, files})
		}
	}
	if err == nil {
		s.useArchive(target, s.addUpload(name, rel, content))
	}
	return err
}

// hasNormalized reports whether a secret has these files without their modes and times, as the console and releases up
// to format 3 upload them.
func (s *service) hasNormalized(secret string, files archive) bool {
	name := s.archiveName(files.rel)
	if s.space.Stored == nil || !strings.HasPrefix(secret, name+"-") {
		return false
	}
	content, err := files.secret()
	return err == nil && s.space.Stored(name, content) == secret
}

// reader sets the owners of read-only files. A private file belongs to the service's numeric user; the node resolves
// any other.
func (s *service) reader() func(*tar.Header) {
	user, group, _ := strings.Cut(s.in.User, ":")
	uid, _ := strconv.Atoi(user) // 0 for a name
	gid, _ := strconv.Atoi(cmp.Or(group, user))
	owner := s.owner()
	return func(h *tar.Header) {
		if h.Mode &= 0o777; h.Mode&0o004 == 0 && uid > 0 {
			h.Uid, h.Gid = uid, max(gid, 0)
		} else if h.Uid == owner && owner != 0 {
			h.Uid, h.Gid = firstUser, firstUser
		}
	}
}

// uploadName returns the name of the secret for a read-only path. Private files are not shared between services.
func (s *service) uploadName(rel string, files tree.Tree) string {
	sum := sha256.New()
	mark := ""
	fmt.Fprintln(sum, rel, files.Digest())
	for _, name := range files.Paths() {
		if e := files[name]; e.Mode&0o004 == 0 && (e.IsFile() || e.Sum == tree.Dir) {
			mark = workload.PrivateMark
			fmt.Fprintln(sum, s.out.Name, s.in.User, e.UID, e.GID, e.Mode)
		}
	}
	return fmt.Sprintf("%s_%.16s%s%s%.6x", s.app.Name, readable(rel), workload.UploadMark, mark, sum.Sum(nil))
}

// uploadPrivate mounts a read-only file that not everyone may read, as a secret. It reports false if it cannot be read.
func (s *service) uploadPrivate(m workload.Mount, rel string, info fs.FileInfo) bool {
	content, err := os.ReadFile(m.Source)
	if err != nil {
		return false
	}
	h, _ := tar.FileInfoHeader(info, "") // cannot fail for a regular file
	s.reader()(h)
	// The cluster compares the content itself.
	e := tree.Entry{Sum: tree.Dir, Mode: uint32(h.Mode), UID: h.Uid, GID: h.Gid}
	name := s.addUpload(s.uploadName(rel, tree.Tree{".": e}), rel, content)
	s.out.Spec.Secrets = append(s.out.Spec.Secrets, workload.SecretUse{
		Name:   name,
		Target: m.Target,
		UID:    e.UID,
		GID:    e.GID,
		Mode:   e.Mode,
	})
	s.warnAt(written(rel)+" is uploaded to the cluster",
		"deploy again after changing its files",
		"volumes", "~"+m.Target)
	return true
}

// uploaded returns the file that a service has at target in its latest revision.
func (sp *space) uploaded(service, target string, kind workload.FileKind) (workload.SecretUse, bool) {
	for _, s := range sp.Services {
		uses := s.Spec.Files(kind)
		at := slices.IndexFunc(uses, func(u workload.SecretUse) bool { return u.Target == target })
		if at >= 0 && s.Name == service {
			uses[at].Version = ""
			return uses[at], true
		}
	}
	return workload.SecretUse{}, false
}

// reuseUpload keeps the earlier upload of a directory that a partial project lacks. It reports whether there is one.
func (s *service) reuseUpload(m workload.Mount) bool {
	before, ok := s.space.uploaded(s.out.Name, m.Target, workload.KindSecret)
	if ok = ok && s.space.Partial && before.Directory; ok {
		s.useArchive(m.Target, before.Name)
		s.warnNotUploaded(m)
	}
	return ok
}

// reuseFile is like reuseUpload for a single file.
func (s *service) reuseFile(m workload.Mount) bool {
	if s.space == nil || !s.space.Partial {
		return false
	}
	if before, ok := s.space.uploaded(s.out.Name, m.Target, workload.KindConfig); ok {
		s.out.Spec.Configs = append(s.out.Spec.Configs, before)
	} else if before, ok := s.space.uploaded(s.out.Name, m.Target, workload.KindSecret); ok && before.Private() && !before.Directory {
		s.out.Spec.Secrets = append(s.out.Spec.Secrets, before)
	} else {
		return false
	}
	s.warnNotUploaded(m)
	return true
}

func (s *service) warnNotUploaded(m workload.Mount) {
	s.warnAt(written(s.relative(m.Source))+" keeps the files of the last deploy", "", "volumes", "~"+m.Target)
}
