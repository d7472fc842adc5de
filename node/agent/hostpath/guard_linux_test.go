package hostpath

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// nas is a board with a share, and a disk at mnt/usb.
type nas struct {
	*board
	paths *Paths
	// While silent is set, probes count themselves in blocked, and wait until answer is closed.
	silent  atomic.Bool
	blocked atomic.Int32
	answer  chan struct{}
}

func newNAS(t *testing.T, point string) *nas {
	n := &nas{board: newBoard(t), answer: make(chan struct{})}
	n.make(point)
	n.write("mountinfo", "1 1 8:1 / / rw - ext4 /dev/root rw\n"+
		"2 1 0:2 / "+n.dir+"/"+point+" rw - nfs4 nas:/media rw\n"+
		"3 1 8:3 / "+n.dir+"/mnt/usb rw - ext4 /dev/sda1 rw\n")
	n.paths = n.start()
	n.paths.guard.probe = func(context.Context, string) {
		if n.silent.Load() {
			n.blocked.Add(1)
			<-n.answer
		}
	}
	return n
}

func TestSilentShareHoldsUpOnlyItsUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNAS(t, "mnt/nas")
		runtest.OK(t, os.Symlink("../mnt/nas/films", n.dir+"/srv/link"))
		n.silent.Store(true)
		for _, place := range []string{"mnt/nas", "mnt/nas/films", "srv/link"} {
			n.want(n.paths, n.binds(place), "/mnt/nas (nas:/media) is not responding")
		}
		n.want(n.paths, n.binds("mnt/usb"), "")
		if got := n.blocked.Load(); got != 1 {
			t.Errorf("blocked calls = %d, want 1", got)
		}

		close(n.answer)
		<-n.paths.Changed()
		n.want(n.paths, n.binds("mnt/nas"), "")
	})
}

func TestSilentNamesTheShareOfAVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNAS(t, "volumes/"+workload.VolumeName("shop", "data", workload.Volume{})+"/_data")
		defer close(n.answer)
		n.silent.Store(true)
		silent, err := n.paths.Silent([]workload.Instance{volumeUser()})
		if len(silent) != 1 || silent[0].Source != "nas:/media" {
			t.Errorf("Silent = %v, %v, want nas:/media", silent, err)
		}
		n.want(n.paths, volumeUser(), "is not responding")

		n.mount()
		if silent, err := n.paths.Silent(nil); len(silent) > 0 || err != nil {
			t.Errorf("Silent after an unmount = %v, %v, want nothing", silent, err)
		}
	})
}

func TestBlockedCallMarksItsDiskAsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNAS(t, "mnt/nas")
		defer close(n.answer)
		_, err := Call(n.paths.Guard(), n.dir+"/mnt/usb/file", func() (struct{}, error) { return <-n.answer, nil })
		if _, ok := errors.AsType[*SilentError](err); !ok {
			t.Errorf("Call = %v, want a SilentError", err)
		}
		n.want(n.paths, n.binds("mnt/usb"), "(/dev/sda1) is not responding")
	})
}

func TestWorkIsAbandonedOnlyIfItsShareFallsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNAS(t, "mnt/nas")
		defer close(n.answer)
		time.AfterFunc(5*workTimeout, func() { n.silent.Store(true) })
		_, err := Work(t.Context(), n.paths.Guard(), n.dir+"/mnt/nas", func(context.Context) (struct{}, error) {
			return <-n.answer, nil
		})
		if _, ok := errors.AsType[*SilentError](err); !ok || !n.silent.Load() {
			t.Errorf("Work = %v with a silent share: %t, want a SilentError and true", err, n.silent.Load())
		}
	})
}

func TestOnlyNeededMountsAreAwaited(t *testing.T) {
	b := newBoard(t)
	b.write("etc/fstab", "nas:/a "+b.dir+"/mnt/a nfs\nnas:/b "+b.dir+"/mnt/b nfs\nUUID=1 "+b.dir+"/mnt/usb ext4\n")
	b.mount("mnt/usb")
	got, err := b.start().Awaited([]workload.Instance{b.binds("mnt/a/films"), b.binds("mnt/usb")})
	if want := []string{b.dir + "/mnt/a"}; !slices.Equal(got, want) {
		t.Errorf("Awaited = %v, %v, want %v", got, err, want)
	}
}

func TestRefusalIsAnAnswerOfTheServer(t *testing.T) {
	for text, want := range map[string]bool{
		"Host is down":                        true,
		"Transport endpoint is not connected": true,
		"Permission denied":                   false,
	} {
		if got := lostServer("stat: cannot read file system information for '/mnt/nas': " + text); got != want {
			t.Errorf("lostServer(%q) = %t, want %t", text, got, want)
		}
	}
}
