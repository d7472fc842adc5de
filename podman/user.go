package podman

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// User returns the IDs that a container runs with, which may come from its image. The container need not have started.
// gid is -1 if it is not known. The error matches ErrNotFound if there is no such container or user.
func (e *Engine) User(ctx context.Context, id string) (uid, gid int, err error) {
	r := request{op: "look up the user of container " + id, path: "/containers/%s/json", values: []string{id}}
	c, err := fetch(ctx, e, r, decodeJSON[struct{ Config struct{ User string } }])
	user, group, _ := strings.Cut(c.Config.User, ":")
	if err != nil || user == "" || user == "root" {
		return 0, 0, err
	}
	if gid, err = strconv.Atoi(group); err != nil {
		gid = -1
	}
	if uid, err = strconv.Atoi(user); err == nil {
		return uid, gid, nil
	}
	r.path = "/containers/%s/archive"
	r.query = url.Values{"path": {"/etc/passwd"}}
	ids, err := fetch(ctx, e, r, func(body []byte) ([]string, error) {
		archive := tar.NewReader(bytes.NewReader(body))
		_, _ = archive.Next() // an invalid archive has no lines
		for lines := bufio.NewScanner(archive); lines.Scan(); {
			if fields := strings.Split(lines.Text(), ":"); len(fields) > 3 && fields[0] == user {
				return fields[2:], nil
			}
		}
		return nil, nil
	})
	if err != nil {
		return 0, 0, err
	} else if ids == nil {
		return 0, 0, fmt.Errorf("%s: %.80q: %w", r.op, user, ErrNotFound)
	}
	uid, _ = strconv.Atoi(ids[0]) // the start reports an invalid line
	if group == "" {
		gid, _ = strconv.Atoi(ids[1])
	}
	return uid, gid, nil
}
