package postgres

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// disk is the part of the API's answer that describes a protected volume.
type disk struct {
	State, Cause, Problem, Writer string
	Copies                        []struct{ Node, State string }
}

// Protected waits until the first host reports a current copy of the app's volume. It returns the names of the writer and
// then of the current copies.
func (d Database) Protected(ctx context.Context, limit time.Duration) (holders []string, err error) {
	err = lab.Poll(ctx, limit, "the volume of "+d.App+" is protected", func() error {
		conn, err := d.Lab.Hosts[0].Client()
		if err != nil {
			return err
		}
		var list []struct{ Disk *disk }
		if _, err := conn.Do(ctx, http.MethodGet, "/api/v1/volumes/copies?app="+d.App, nil, &list); err != nil {
			return err
		}
		for _, v := range list {
			if v.Disk == nil {
				continue
			}
			if v.Disk.State != "protected" && v.Disk.Cause != "no_quorum" { // the writer may be the only master
				_ = lab.Sleep(ctx, 100*time.Millisecond)
				return fmt.Errorf("it is %+v", *v.Disk)
			}
			holders = []string{v.Disk.Writer}
			for _, c := range v.Disk.Copies {
				if c.State == "current" {
					holders = append(holders, c.Node)
				}
			}
			return nil
		}
		return errors.New("it has no disk")
	})
	return holders, err
}
