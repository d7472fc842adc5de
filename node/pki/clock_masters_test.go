package pki

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// masterClock is the clock of a master that has last seen built.
func masterClock(t testing.TB, wall *time.Time) (c *Clock, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "clock")
	if err := os.WriteFile(path, []byte(stamp(built)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := NewClock(ClockOptions{Path: path, Wall: func() time.Time { return *wall }})
	if err != nil {
		t.Fatal(err)
	}
	return c, path
}

func TestMastersDetectAWrongClock(t *testing.T) {
	right, ahead, bit := built.AddDate(0, 0, 20), built.AddDate(10, 0, 0), built.AddDate(0, 0, 90)
	says := func(t time.Time) Word { return Word{Wall: t, Sound: true} }
	for name, c := range map[string]struct {
		own    time.Time
		others []Word
		want   time.Time
		doubt  bool
	}{
		"alone, years ahead":                    {ahead, nil, ahead, true},
		"alone, some weeks ahead: undetectable": {bit, nil, bit, false},
		"years ahead, one other":                {ahead, []Word{says(right)}, right, true},
		"weeks ahead, two others":               {bit, []Word{says(right), says(right.Add(time.Minute))}, right, true},
		"weeks ahead, one other: undecided":     {bit, []Word{says(right)}, bit, false},
		"right, one other years ahead":          {right, []Word{{Wall: ahead}}, right, false},
		"right, one of two years ahead":         {right, []Word{{Wall: ahead}, says(right)}, right, false},
		"all off for ten years":                 {ahead, []Word{{Wall: ahead}, {Wall: ahead}}, ahead, false},
		"all in 1970":                           {year1970, []Word{{Wall: year1970}, {Wall: year1970}}, built, false},
		"1970, one other right":                 {year1970, []Word{says(right)}, right, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock, path := masterClock(t, &c.own)
				for i, w := range c.others {
					clock.Confer(string(rune('a'+i)), w)
				}
				if got := clock.Now(); got.Sub(c.want).Abs() > 5*time.Minute {
					t.Errorf("it goes by %s, want %s", got, c.want)
				}
				if got := clock.Doubt(); (got != "") != c.doubt {
					t.Errorf("doubt: %q", got)
				}
				if clock.Believed() && (c.doubt || c.want != c.own) {
					t.Error("it would throw things away by this clock")
				}
				if err := clock.Save(); err != nil {
					t.Fatal(err)
				}
				kept, err := readClockFile(path)
				if err != nil || kept.After(built) && !kept.Equal(c.own) {
					t.Errorf("on disk is now %s: %v", kept, err)
				}
			})
		})
	}
}

// A time server that steps the clock right is followed, although the only other
// master has no time server and agreed with the wrong time.
func TestTimeServerDecidesBetweenTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall, synced := built.AddDate(0, 0, 1), false
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }, Synced: func() bool { return synced }})
		if err != nil {
			t.Fatal(err)
		}
		c.Confer("other", Word{wall, true})
		other := wall
		wall = wall.AddDate(0, 0, 9)
		c.Confer("other", Word{other, true})
		if !c.Now().Equal(other) {
			t.Errorf("the clock followed an unconfirmed jump: %s", c.Now())
		}
		synced = true
		c.Confer("other", Word{other, true})
		if !c.Now().Equal(wall) {
			t.Errorf("it goes by %s, not by its time server's %s", c.Now(), wall)
		}
	})
}

// However the clocks stand: the time never goes back behind what is proven, and
// one liar among three changes nothing for the two that agree.
func TestOneWrongMasterOfThreeCannotMoveTheClock(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		wall := built.Add(time.Duration(rapid.Int64Range(0, int64(300*24*time.Hour)).Draw(rt, "wall")))
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			rt.Fatal(err)
		}
		c.Confer("honest", Word{wall, true})
		for range rapid.IntRange(0, 10).Draw(rt, "lies") {
			lie := built.Add(time.Duration(rapid.Int64Range(-1e18, 1e18).Draw(rt, "lie")))
			c.Confer("liar", Word{lie, rapid.Bool().Draw(rt, "sound")})
		}
		if now := c.Now(); now.Before(built) || now.Sub(wall).Abs() > time.Minute {
			rt.Fatalf("it goes by %s instead of %s", now, wall)
		}
	})
}

// A master whose clock is years ahead must not prove to any node that these years
// are over: when its clock is corrected, all nodes keep working.
func TestSigningWithADoubtedClock(t *testing.T) {
	wall := built
	clock, path := masterClock(t, &wall)
	ca := newCA(t, "home", clock)
	wall = built.AddDate(10, 0, 0)
	leaf := newNode(t, ca, masterProfile).Certificate()
	if leaf.NotBefore.After(built) || leaf.NotAfter.Before(wall) {
		t.Errorf("valid from %s to %s", leaf.NotBefore, leaf.NotAfter)
	}
	if kept, err := readClockFile(path); err != nil || kept.After(built) {
		t.Errorf("kept on disk: %s, %v", kept, err)
	}
	wall = built.AddDate(0, 0, 1)
	if now := clock.Now(); now.Sub(wall).Abs() > time.Minute {
		t.Errorf("the clock was set right, and it goes by %s", now)
	}
	// A node that receives the time of such a master is not misled either.
	sub := newClock(t, wallAt(built))
	if err := sub.Observe(built.AddDate(10, 0, 0), &x509.Certificate{NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}); err != nil {
		t.Fatal(err)
	}
	if sub.Now().After(built.Add(time.Hour)) {
		t.Errorf("a sub goes by %s", sub.Now())
	}
}

// A master whose clock is ahead at its start finds the others' certificates
// expired, and must hear from them anyway what the time is.
func TestDoubtingMasterReachesTheOthers(t *testing.T) {
	right := newClock(t, wallAt(built))
	ca := newCA(t, "home", right)
	address, _ := serve(t, ServerTLS(newSource(t, newNode(t, ca, masterProfile), right), right))
	ahead := built.AddDate(10, 0, 0)
	clock, _ := masterClock(t, &ahead)
	own := newSource(t, newNode(t, ca, masterProfile), clock)
	dialled := func() error {
		_, err := dial(t, address, clientTLS(t, ClientOptions{Source: own, Clock: clock, Doubting: true}))
		return err
	}
	if err := dialled(); err != nil {
		t.Fatal(err)
	}
	clock.Confer("a", Word{ahead, true}) // now it is sure
	if err := dialled(); err == nil {
		t.Error("a certificate that has ended was accepted by a clock that is confirmed")
	}
}

func TestBinaryWithoutABuildTimeDoubtsItsClockOnlyWithEvidence(t *testing.T) {
	c := newClock(t, wallAt(built.AddDate(5, 0, 0)))
	if doubt := c.Doubt(); doubt != "" || !c.Say().Sound {
		t.Errorf("without a verified time: doubt %q and reading %+v, want a sound clock", doubt, c.Say())
	}
	c.Raise(built)
	if c.Doubt() == "" || c.Say().Sound {
		t.Error("the clock is trusted five years after the last verified time")
	}
}
