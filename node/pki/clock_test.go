package pki

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

var (
	year1970 = time.Unix(0, 0)
	year2099 = time.Date(2099, time.January, 1, 0, 0, 0, 0, time.UTC)
	built    = time.Date(2027, time.March, 1, 12, 0, 0, 0, time.UTC)
)

func TestClockNeverBeforeWhatIsProven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall := year1970
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			t.Fatal(err)
		}
		expect := func(want time.Time, trusted bool) {
			t.Helper()
			if got := c.Now(); !got.Equal(want) {
				t.Errorf("Now is %s, want %s", got, want)
			}
			if c.Trusted() != trusted {
				t.Errorf("Trusted is %v at %s", !trusted, wall)
			}
		}
		expect(built, false)
		time.Sleep(time.Hour)
		expect(built.Add(time.Hour), false)
		c.Raise(built.AddDate(0, 1, 0))
		expect(built.AddDate(0, 1, 0), false)
		c.Raise(built)
		expect(built.AddDate(0, 1, 0), false)
		wall = built.AddDate(1, 0, 0)
		expect(wall, true)
		wall = year2099
		expect(year2099, false)
		wall = year1970
		expect(built.AddDate(0, 1, 0), false)
	})
}

func TestClockTakesHintsForwardsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall := year1970
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			t.Fatal(err)
		}
		master := &x509.Certificate{NotBefore: built.AddDate(0, 0, 1), NotAfter: built.AddDate(0, 0, 91)}
		var ce *ClockError
		for _, lie := range []time.Time{year1970, built, year2099} {
			if err := c.Observe(lie, master); !errors.Is(err, ErrClock) || !errors.As(err, &ce) {
				t.Errorf("a hint of %s: %v", lie, err)
			}
		}
		if !c.Now().Equal(built) {
			t.Errorf("a refused hint moved the clock to %s", c.Now())
		}
		hint := built.AddDate(0, 0, 40)
		if err := c.Observe(hint, master); err != nil {
			t.Fatal(err)
		}
		if err := c.Observe(hint.AddDate(0, 0, -20), master); err != nil {
			t.Fatal(err)
		}
		if !c.Now().Equal(hint) {
			t.Errorf("Now is %s, want %s", c.Now(), hint)
		}
		if err := c.Observe(hint, master); err != nil {
			t.Fatal(err)
		}
		wall = hint.Add(-time.Minute)
		if !c.Trusted() || c.skew() != -time.Minute {
			t.Errorf("a minute behind: trusted %v, skew %v", c.Trusted(), c.skew())
		}
		wall = hint.Add(time.Hour)
		if c.Trusted() || c.skew() != time.Hour {
			t.Errorf("an hour ahead: trusted %v, skew %v", c.Trusted(), c.skew())
		}
	})
}

func TestClockDoesNotFollowAJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall := built.AddDate(0, 0, 10)
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			t.Fatal(err)
		}
		master := &x509.Certificate{NotBefore: built, NotAfter: built.AddDate(0, 0, 90)}
		observe := func(at time.Time) {
			t.Helper()
			if err := c.Observe(at, master); err != nil {
				t.Fatal(err)
			}
		}
		expect := func(want time.Time) {
			t.Helper()
			if got := c.Now(); !got.Equal(want) {
				t.Errorf("Now is %s, want %s", got, want)
			}
		}
		right := wall
		wall = wall.AddDate(10, 0, 0)
		expect(wall) // the former time was never confirmed
		wall = right
		observe(right)
		wall = right.AddDate(10, 0, 0)
		expect(right)
		time.Sleep(time.Hour)
		observe(right.Add(time.Hour)) // the master disagrees with the jump
		expect(right.Add(time.Hour))
		wall = right.AddDate(0, 0, 30) // the board slept for a month
		expect(right.Add(time.Hour))
		observe(wall)
		expect(wall)
	})
}

// TestMastersCorrectDisplayedTime: masters correct the displayed time in both directions. Only an unconfirmed
// clock is turned back, and a correct one is unchanged.
func TestMastersCorrectDisplayedTime(t *testing.T) {
	now := built.AddDate(0, 0, 40)
	master := &x509.Certificate{NotBefore: built, NotAfter: built.AddDate(0, 0, 90)}
	hour, days := time.Hour, 10*24*time.Hour
	for name, c := range map[string]struct {
		wall  time.Duration   // how far the clock is ahead of now
		hints []time.Duration // and the masters, one after the other
		want  time.Duration
		known bool
	}{
		"right, no master":                          {0, nil, 0, true},
		"ahead, no master":                          {hour, nil, hour, true},
		"behind all that is proven, no master":      {-2 * 365 * 24 * hour, nil, built.Sub(now), false},
		"ahead":                                     {hour, []time.Duration{0}, 0, true},
		"ahead, a word that was long on its way":    {hour, []time.Duration{0, -2 * time.Second}, 0, true},
		"behind":                                    {-hour, []time.Duration{0}, 0, true},
		"right, a word that was long on its way":    {0, []time.Duration{-2 * time.Second}, 0, true},
		"confirmed, then a master that is behind":   {0, []time.Duration{0, -days}, 0, false},
		"ahead, then a master that is behind":       {hour, []time.Duration{0, -days}, hour, false},
		"right, a master ahead and one that is not": {0, []time.Duration{days, 0}, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock, err := NewClock(ClockOptions{Build: built, Wall: wallAt(now.Add(c.wall))})
				if err != nil {
					t.Fatal(err)
				}
				for _, hint := range c.hints {
					if err := clock.Observe(now.Add(hint), master); err != nil {
						t.Fatal(err)
					}
				}
				if at, known := clock.Date(); !at.Equal(now.Add(c.want)) || known != c.known {
					t.Errorf("it is %s, known %v, want %s, %v", at, known, now.Add(c.want), c.known)
				}
				if certificates := clock.Now(); certificates.Before(now.Add(c.wall)) {
					t.Errorf("certificates are judged by %s", certificates)
				}
			})
		})
	}
}

func TestClockKeepsOnlyWhatIsProven(t *testing.T) {
	path := filepath.Join(t.TempDir(), "clock")
	wall := built.AddDate(0, 0, 10)
	open := func() *Clock {
		t.Helper()
		c, err := NewClock(ClockOptions{Build: built, Path: path, Wall: func() time.Time { return wall }})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	master := &x509.Certificate{NotBefore: built, NotAfter: built.AddDate(0, 0, 90)}
	c := open()
	if err := c.Save(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Fatal("the machine's clock alone was written down")
	}
	// A lying master, with whom this clock does not agree.
	if err := c.Observe(built.AddDate(0, 0, 89), master); err != nil {
		t.Fatal(err)
	}
	if err := c.Save(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Fatal("one master's hint alone was written down")
	}
	c = open()
	if err := c.Observe(wall, master); err != nil {
		t.Fatal(err)
	}
	if err := c.Save(); err != nil {
		t.Fatal(err)
	}
	seen := wall
	wall = year1970
	c = open()
	if d := c.Now().Sub(seen); d < 0 || d > time.Minute {
		t.Fatalf("after a reboot in 1970 it is %s, want %s", c.Now(), seen)
	}
	before := readFile(t, path)
	if err := c.Save(); err != nil || string(readFile(t, path)) != string(before) {
		t.Fatalf("nothing new was written: %v", err)
	}
}

func TestClockGoesBackOnlyWithAMasterAndTheSystemClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		right, ahead := built.AddDate(0, 0, 10), built.AddDate(0, 0, 200)
		master := &x509.Certificate{NotBefore: built, NotAfter: ahead.Add(DefaultLifetime)}
		for name, x := range map[string]struct{ wall, hint, want time.Time }{
			"only the master":       {year1970, right, ahead},
			"only the system clock": {right, ahead, ahead},
			"different times":       {right, right.Add(time.Hour), ahead},
			"both":                  {right, right, right},
		} {
			o := ClockOptions{Build: built, Path: filepath.Join(t.TempDir(), "clock"), Wall: func() time.Time { return x.wall }}
			c, err := NewClock(o)
			if err != nil {
				t.Fatal(err)
			}
			c.Raise(ahead)
			if err := errors.Join(c.Save(), c.Observe(x.hint, master)); err != nil {
				t.Fatal(err)
			}
			if restarted, err := NewClock(o); err != nil || !c.Now().Equal(x.want) || !restarted.Now().Equal(x.want) {
				t.Errorf("%s: got %s, want %s, also after a restart: %v", name, c.Now(), x.want, err)
			}
		}
	})
}

func TestClockIgnoresDamagedFile(t *testing.T) {
	for name, content := range map[string]string{
		"empty": "", "text": "yesterday", "huge": strings.Repeat("2", 1<<20), "2099": stamp(year2099), "zeros": "\x00\x00\x00\x00",
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "clock")
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			c, err := NewClock(ClockOptions{Build: built, Path: path, Wall: wallAt(built)})
			if err != nil {
				t.Fatal(err)
			}
			if c.Now().After(built.Add(time.Minute)) {
				t.Errorf("Now is %s", c.Now())
			}
		})
	}
	if _, err := NewClock(ClockOptions{Path: t.TempDir()}); err == nil {
		t.Error("a folder instead of the file was accepted")
	}
}

func TestNowIsNeverBeforeFloorOrWallClock(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		wall := built
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			rt.Fatal(err)
		}
		floor, confirmed := built, false
		for range rapid.IntRange(1, 30).Draw(rt, "steps") {
			at := built.Add(time.Duration(rapid.Int64Range(-1e18, 1e18).Draw(rt, "at")))
			switch rapid.IntRange(0, 2).Draw(rt, "what") {
			case 0:
				wall = at
			case 1:
				c.Raise(at)
				if at.After(floor) {
					floor = at
				}
			case 2:
				end := at.Add(time.Hour)
				if err := c.Observe(at, &x509.Certificate{NotBefore: at, NotAfter: end}); err != nil {
					rt.Fatal(err)
				}
				if at.After(floor) {
					floor = at
				}
				if agreed := c.skew().Abs() <= clockTolerance; agreed {
					if confirmed = true; at.After(built) {
						floor = at
					}
				}
			}
			if now := c.Now(); now.Before(floor) || !confirmed && now.Before(wall) {
				rt.Fatalf("Now %s is before the floor %s or the wall %s", now, floor, wall)
			}
		}
	})
}

func TestUnconfirmedClockDatesNoCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall := built.AddDate(0, 0, 200)
		c, err := NewClock(ClockOptions{Build: built, Wall: func() time.Time { return wall }})
		if err != nil {
			t.Fatal(err)
		}
		c.ExpectPeers()
		if got := c.issueFrom(); !got.Equal(built) {
			t.Errorf("before another master answers, certificates start at %s", got)
		}
		c.Confer("n-2", Word{Wall: wall, Sound: true})
		if got := c.issueFrom(); !got.Equal(wall) {
			t.Errorf("after another master agrees, certificates start at %s", got)
		}
	})
}
