package auth

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestOnlyTheRightPasswordMatches(t *testing.T) {
	u := UserRecord{Name: "anna", Password: HashPassword("correct horse")}
	if !u.HasPassword("correct horse") || u.HasPassword("correct horsE") || (UserRecord{}).HasPassword("") {
		t.Error("only her own password is right")
	}
	if ValidatePassword("äöüäöüä") == nil || ValidatePassword("äöüäöüäö") != nil || ValidatePassword(Secret(strings.Repeat("x", MaxPassword+1))) == nil {
		t.Error("the bounds are 8 characters and 256 bytes")
	}
}

func TestExpiredOrAlteredSessionIsRefused(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	anna := UserRecord{Name: "anna", Rights: Rights{Role: RoleViewer}, Password: "hash 1"}
	session := anna.Session(now.Add(time.Hour)).Reveal()
	if p, err := anna.CheckSession(session, now); err != nil || p.String() != "viewer anna" {
		t.Errorf("CheckSession = %s, %v, want viewer anna", p, err)
	}
	noPassword := UserRecord{Name: "anna"}
	for name, x := range map[string]struct {
		user    UserRecord
		session string
		at      time.Time
	}{
		"at its end":            {anna, session, now.Add(time.Hour)},
		"with a later end":      {anna, strings.Replace(session, ".18", ".19", 1), now},
		"for another user":      {UserRecord{Name: "ben", Password: "hash 1"}, strings.Replace(session, "anna", "ben", 1), now},
		"with another password": {UserRecord{Name: "anna", Password: "hash 2"}, session, now},
		"without a password":    {noPassword, noPassword.Session(now.Add(time.Hour)).Reveal(), now},
	} {
		if _, err := x.user.CheckSession(x.session, x.at); !errors.Is(err, ErrUnauthenticated) {
			t.Errorf("%s: CheckSession = %v, want ErrUnauthenticated", name, err)
		}
	}
}
