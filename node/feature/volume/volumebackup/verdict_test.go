package volumebackup

import (
	"fmt"
	"testing"
	"time"
)

func TestOnlyAUsableBackupIsCalledBackedUp(t *testing.T) {
	last := time.Unix(1e9, 0)
	for _, c := range []struct {
		status       Status
		lostWithData bool
		want         string
	}{
		{Status{Last: last}, false, "{ok backed up to usb info}"},
		{Status{Last: last, Running: true}, false, "{running backed up to usb info}"},
		{Status{Last: last}, true, "{ok no backup elsewhere, only on usb warning}"},
		{Status{Last: last, Changed: true}, false, "{inconsistent files changed during the backup to usb warning}"},
		{Status{Last: last, Waiting: "no copy"}, false, "{waiting the backup to usb is waiting: no copy warning}"},
		{Status{Last: last, Archive: Archive{Pause: 42e9}}, false, "{ok backed up to usb with a pause of 42s, which copies would avoid info}"},
		{Status{}, false, "{waiting not backed up yet warning}"},
		{Status{Running: true}, false, "{running not backed up yet warning}"},
		{Status{Last: last, Late: true}, false, "{overdue the backup to usb is overdue error}"},
		{Status{Last: last, Error: "full"}, false, "{failed backups to usb are failing error}"},
		{Status{Last: last, Error: "full", Running: true}, false, "{running backups to usb are failing error}"},
	} {
		c.status.Target = "usb"
		if got := fmt.Sprint(c.status.verdict(c.lostWithData)); got != c.want {
			t.Errorf("%+v: got %s, want %s", c.status, got, c.want)
		}
	}
}
